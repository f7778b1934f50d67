// An echo server. Seeded bug: it converts the text to uppercase.
// Build it with: go build echo.go
package main

import (
	"encoding/json"
	"os"
	"strings"
)

type message struct {
	Src  string         `json:"src"`
	Dest string         `json:"dest"`
	Body map[string]any `json:"body"`
}

func main() {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	buggy := len(os.Args) > 1 && os.Args[1] == "wrong"
	for {
		var request message
		if in.Decode(&request) != nil {
			return
		}
		kind := request.Body["type"].(string)
		response := map[string]any{"type": kind + "_ok", "in_reply_to": request.Body["msg_id"]}
		if text, isText := request.Body["echo"].(string); isText {
			response["echo"] = text
			if buggy {
				response["echo"] = strings.ToUpper(text)
			}
		}
		out.Encode(message{request.Dest, request.Src, response})
	}
}
