package httpapi

import (
	"encoding/json"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/api/internal/gate"
	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/rules/health"
)

// JSON types that this package shares with the facts about the cluster.
type (
	moment = health.Time
	hexID  = health.ID
	number = health.Number
)

var (
	errPath   = status.Error(codes.NotFound, "kvorum: there is no such path; docs/api.md lists them")
	errMethod = status.Error(codes.Unimplemented, "kvorum: the method is not allowed for this path")
)

// refuse answers with an error. Status 0 means that of the error's code.
func refuse(w http.ResponseWriter, code int, err error) {
	s := status.Convert(gate.StatusOf(err))
	if code == 0 {
		code = runtime.HTTPStatusFromCode(s.Code())
		if gate.Unauthorized(err) && fault.Of(err) != fault.PermissionRefused {
			code = http.StatusUnauthorized // the browser has to log in
		}
	}
	write(w, code, encode(struct {
		Error string `json:"error"`
		Code  uint32 `json:"code"`
	}{s.Message(), uint32(s.Code())}))
}

func encode(response any) []byte {
	b, err := json.Marshal(response)
	if err != nil {
		panic("httpapi: responses always encode: " + err.Error())
	}
	return append(b, '\n')
}

func write(w http.ResponseWriter, code int, body []byte) {
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	_, _ = w.Write(body) // the client may have disconnected
}
