package router

import (
	"encoding/json"
	"errors"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
)

// WriteError sends the response for an error.
func WriteError(w http.ResponseWriter, err error) { write(w, errorResponse(err, nil)) }

func errorResponse(err error, grants []string) coord.Response {
	s := coord.StatusOf(err)
	body := coord.ErrorBody{Error: s.Message(), Code: uint32(s.Code()), Grants: grants}
	e, ofRoute := errors.AsType[*coord.Error](err)
	switch {
	case ofRoute:
		body.Field, body.Exceeded = e.Field, e.Exceeded
		return coord.JSON(e.Status, withDetails(body, e.Details))
	case coord.NeedsLogin(err) || errors.As(err, new(coord.Unauthorized)):
		return coord.JSON(http.StatusUnauthorized, body)
	case coord.Is(err, rpctypes.ErrRequestTooLarge):
		return coord.JSON(http.StatusRequestEntityTooLarge, body)
	}
	return coord.JSON(failover.HTTPStatus(s.Err(), runtime.HTTPStatusFromCode(s.Code())), body)
}

// withDetails returns one JSON object with the fields of both arguments.
func withDetails(body coord.ErrorBody, details any) any {
	if details == nil {
		return body
	}
	fields := map[string]json.RawMessage{}
	for _, part := range []any{details, body} {
		if err := json.Unmarshal(coord.JSON(http.StatusOK, part).Body, &fields); err != nil {
			panic("router: the details of an error are an object: " + err.Error())
		}
	}
	return fields
}
