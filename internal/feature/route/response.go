package route

import (
	"encoding/json"
	"net/http"
)

// Response is an encoded response.
type Response struct {
	Status      int // default 200
	Body        []byte
	Tail        []byte // follows Body; many responses can share it without a copy
	ContentType string // default application/octet-stream, which browsers do not render
}

// ResponseOf encodes a result of Route.Serve.
func ResponseOf(result any) Response {
	switch result := result.(type) {
	case nil:
		return Response{Status: http.StatusNoContent}
	case Response:
		return result
	}
	return JSON(http.StatusOK, result)
}

// JSON returns a response with a value as JSON.
func JSON(status int, value any) Response {
	return Response{Status: status, Body: append(encode(value), '\n'), ContentType: "application/json"}
}

func encode(value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		panic("route: responses always encode: " + err.Error())
	}
	return text
}
