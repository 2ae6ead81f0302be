// Registers that are replicated to a majority, as in the algorithm of Attiya, Bar-Noy and Dolev.
//
// GET /read?key=K and POST /write?key=K&value=V serve clients. KV_BUG enables a deliberate bug.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

// An entry with version 0 was never written. Values order the writes that chose the same version.
type entry struct{ Key, Version, Value int64 }

func (e entry) isNewerThan(other entry) bool {
	return e.Version > other.Version || e.Version == other.Version && e.Value > other.Value
}

var (
	bug     = os.Getenv("KV_BUG")
	peers   = strings.Split(os.Getenv("KV_PEERS"), ",")
	client  = http.Client{Timeout: 400 * time.Millisecond, Transport: &http.Transport{MaxIdleConnsPerHost: 32}}
	mutex   sync.Mutex
	entries = map[int64]entry{}
	journal *os.File
)

// merge stores the entry if it is newer than this node's, and returns the newer of the two.
func merge(e entry) (entry, error) {
	mutex.Lock()
	defer mutex.Unlock()
	if e.isNewerThan(entries[e.Key]) {
		// The first newline ends a record that a power failure has torn.
		must(fmt.Fprintf(journal, "\n%d %d %d;", e.Key, e.Version, e.Value))
		if bug != "no-sync" {
			must(0, journal.Sync())
		}
		entries[e.Key] = e
	}
	return entries[e.Key], nil
}

// mergeIntoMajority returns the newest entry that a majority has after it has received this one.
func mergeIntoMajority(e entry) (entry, error) {
	replies := make(chan *entry, len(peers))
	for _, peer := range peers {
		go func(url string) {
			var reply *entry
			if response, err := client.Post(url, "", nil); err == nil {
				defer response.Body.Close()
				if json.NewDecoder(response.Body).Decode(&reply) != nil {
					reply = nil
				}
			}
			replies <- reply
		}(fmt.Sprintf("http://%s/merge?key=%d&version=%d&value=%d", peer, e.Key, e.Version, e.Value))
	}
	missing := len(peers)/2 + 1
	for range peers {
		if reply := <-replies; reply != nil {
			if reply.isNewerThan(e) {
				e = *reply
			}
			if missing--; missing == 0 {
				return e, nil
			}
		}
	}
	return e, errors.New("no majority")
}

func read(e entry) (entry, error) {
	if bug == "local-reads" {
		return merge(entry{Key: e.Key})
	}
	newest, err := mergeIntoMajority(entry{Key: e.Key})
	if err == nil {
		_, err = mergeIntoMajority(newest) // so that no later read returns an older value
	}
	return newest, err
}

func write(e entry) (entry, error) {
	newest, err := mergeIntoMajority(entry{Key: e.Key})
	if err != nil {
		return e, err
	}
	return mergeIntoMajority(entry{e.Key, newest.Version + 1, e.Value})
}

func handle(path string, operation func(entry) (entry, error)) {
	http.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
		number := func(name string) int64 { n, _ := strconv.ParseInt(r.FormValue(name), 10, 64); return n }
		if result, err := operation(entry{number("key"), number("version"), number("value")}); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		} else {
			json.NewEncoder(w).Encode(result)
		}
	})
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == "health" {
		must(client.Get("http://127.0.0.1:7000/"))
		return
	}
	journal = must(os.OpenFile("journal", os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600))
	must(0, journal.Sync()) // the last process may have been killed between a write and its sync
	must(0, must(os.Open(".")).Sync())
	for lines := bufio.NewScanner(journal); lines.Scan(); {
		var e entry
		if _, err := fmt.Sscanf(lines.Text(), "%d %d %d;", &e.Key, &e.Version, &e.Value); err == nil {
			entries[e.Key] = e
		}
	}
	handle("/merge", merge)
	handle("/read", read)
	handle("/write", write)
	log.Printf("serving %d keys", len(entries))
	log.Fatal(http.ListenAndServe(":7000", nil))
}
