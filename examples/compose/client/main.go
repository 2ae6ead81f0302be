// The client that splitbrain starts: it reads one request from each line, and prints one reply.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"syscall"
	"time"
)

func call(client *http.Client, f string, args []int64) (any, error) {
	url := fmt.Sprintf("http://%s:%s/%s?key=%d", os.Getenv("SPLITBRAIN_ADDRESS"), os.Getenv("SPLITBRAIN_PORT"), f, args[0])
	if f == "write" {
		url += fmt.Sprintf("&value=%d", args[1])
	}
	response, err := client.Post(url, "", nil)
	if err != nil {
		return nil, errors.Unwrap(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, errors.New(response.Status)
	}
	var entry struct{ Version, Value int64 }
	if err := json.NewDecoder(response.Body).Decode(&entry); err != nil || f == "write" || entry.Version == 0 {
		return nil, err
	}
	return entry.Value, nil
}

func main() {
	milliseconds, _ := strconv.Atoi(os.Getenv("SPLITBRAIN_TIMEOUT_MS"))
	client := &http.Client{Timeout: time.Duration(milliseconds) * time.Millisecond * 9 / 10}
	requests, replies := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	replies.Encode(map[string]any{"type": "ready", "operations": []string{"read", "write"}})
	var request struct {
		ID   int64
		F    string
		Args []int64
	}
	for requests.Decode(&request) == nil {
		value, err := call(client, request.F, request.Args)
		reply := map[string]any{"id": request.ID, "type": "ok", "value": value}
		if errors.Is(err, syscall.ECONNREFUSED) {
			reply["type"], reply["error"] = "fail", "connection refused" // nothing was sent
		} else if err != nil {
			reply["type"], reply["error"] = "info", err.Error()
		}
		replies.Encode(reply)
	}
}
