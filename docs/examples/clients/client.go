// A client in Go.
// It reads one JSON operation per line from stdin, and writes one JSON result per line to stdout.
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

func main() {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	http.DefaultClient.Timeout = time.Second
	for {
		var op struct {
			ID, Key, Value any
			Address, F     string
		}
		if in.Decode(&op) != nil {
			return
		}
		method, kv := map[string]string{"read": "GET", "write": "PUT"}[op.F], map[string]any{"value": op.Value}
		body, _ := json.Marshal(kv)
		request, _ := http.NewRequest(method, fmt.Sprintf("http://%s/kv/%v", op.Address, op.Key), bytes.NewReader(body))
		reply, err := http.DefaultClient.Do(request)
		result := map[string]any{"id": op.ID, "type": "info", "error": fmt.Sprint(err)}
		if errors.Is(err, syscall.ECONNREFUSED) { // nothing was sent
			result["type"] = "fail"
		} else if err == nil && (reply.StatusCode < 300 || reply.StatusCode == 404) {
			json.NewDecoder(reply.Body).Decode(&kv)
			result = map[string]any{"id": op.ID, "type": "ok", "value": kv["value"]}
		}
		out.Encode(result)
	}
}
