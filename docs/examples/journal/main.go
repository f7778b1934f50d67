// A single-node store with a journal. It uses assertions from the Antithesis SDK.
// With -bug, record numbers start at 1 again after a restart. Clients cannot observe this bug.
package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"io"
	"log"
	"net/http"
	"os"
	"sync"

	"github.com/antithesishq/antithesis-sdk-go/assert"
)

type record struct {
	Number     int
	Key, Value string
}

var (
	lock    sync.Mutex
	journal *os.File
	last    int
	values  = map[string]string{}
)

// replay applies the journal, and returns the length of its complete records in bytes.
func replay(data []byte) int64 {
	complete := bytes.LastIndexByte(data, '\n') + 1
	assert.Sometimes(complete < len(data), "a torn record is dropped", nil)
	records := json.NewDecoder(bytes.NewReader(data[:complete]))
	for r := (record{}); records.Decode(&r) == nil; {
		details := map[string]any{"number": r.Number, "before": last}
		assert.Always(r.Number > last, "records are numbered in order", details)
		last, values[r.Key] = r.Number, r.Value
	}
	assert.Sometimes(last > 0, "a node starts from its journal", nil)
	return int64(complete)
}

func serve(w http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(request.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	lock.Lock()
	defer lock.Unlock()
	key := request.URL.Path
	if request.Method == http.MethodPut {
		last++
		check(json.NewEncoder(journal).Encode(record{last, key, string(body)}))
		check(journal.Sync())
		values[key] = string(body)
	} else if value, ok := values[key]; ok {
		io.WriteString(w, value)
	} else {
		http.NotFound(w, request)
	}
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func main() {
	listen, data := flag.String("listen", "", "address:port"), flag.String("data", ".", "data directory")
	bug := flag.Bool("bug", false, "reset the record number on restart")
	flag.Parse()
	var err error
	journal, err = os.OpenFile(*data+"/journal", os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o644)
	check(err)
	stored, err := io.ReadAll(journal)
	check(err)
	check(journal.Truncate(replay(stored)))
	if *bug {
		last = 0
	}
	log.Printf("serving after record %d", last)
	check(http.ListenAndServe(*listen, http.HandlerFunc(serve)))
}
