// A client of etcd's JSON gateway for splitbrain. With an argument, its reads are serializable.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"syscall"
	"time"
)

type object = map[string]any

var client = http.Client{Timeout: 900 * time.Millisecond}

func call(f string, args []json.RawMessage) (any, error) {
	path, request := "range", object{"key": []byte(args[0]), "serializable": len(os.Args) > 1}
	if f == "write" {
		path, request = "put", object{"key": []byte(args[0]), "value": []byte(args[1])}
	} else if f == "cas" {
		compare := object{"key": []byte(args[0]), "target": "VALUE", "value": []byte(args[1])}
		if string(args[1]) == "null" {
			compare = object{"key": []byte(args[0]), "target": "VERSION", "version": 0}
		}
		put := object{"request_put": object{"key": []byte(args[0]), "value": []byte(args[2])}}
		path, request = "txn", object{"compare": []any{compare}, "success": []any{put}}
	}
	body, _ := json.Marshal(request)
	url := fmt.Sprintf("http://%s:%s/v3/kv/%s", os.Getenv("SPLITBRAIN_ADDRESS"), os.Getenv("SPLITBRAIN_PORT"), path)
	response, err := client.Post(url, "application/json", bytes.NewReader(body))
	if err != nil {
		return nil, errors.Unwrap(err)
	}
	defer response.Body.Close()
	var reply struct {
		Kvs       []struct{ Value []byte }
		Succeeded bool
	}
	if err := json.NewDecoder(response.Body).Decode(&reply); err != nil || response.StatusCode != http.StatusOK {
		return nil, errors.New(response.Status)
	} else if f == "cas" {
		return reply.Succeeded, nil
	} else if len(reply.Kvs) > 0 {
		return json.RawMessage(reply.Kvs[0].Value), nil
	}
	return nil, nil
}

func main() {
	requests, replies := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	replies.Encode(object{"type": "ready", "operations": []string{"read", "write", "cas"}})
	var request struct {
		ID   int64
		F    string
		Args []json.RawMessage
	}
	for requests.Decode(&request) == nil {
		value, err := call(request.F, request.Args)
		reply := object{"id": request.ID, "type": "ok", "value": value}
		if errors.Is(err, syscall.ECONNREFUSED) {
			reply["type"], reply["error"] = "fail", "connection refused"
		} else if err != nil {
			reply["type"], reply["error"] = "info", err.Error()
		}
		replies.Encode(reply)
	}
}
