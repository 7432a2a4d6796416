package router

import (
	"encoding/json"
	"errors"
	"net/http"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
)

// WriteError sends the response for an error.
func WriteError(w http.ResponseWriter, err error) { write(w, errorResponse(err, nil)) }

func errorResponse(err error, grants []string) route.Response {
	s := kvstore.StatusOf(err)
	body := kvstore.ErrorBody{Error: s.Message(), Code: uint32(s.Code()), Grants: grants}
	if e, ofRoute := errors.AsType[*kvstore.Error](err); ofRoute {
		body.Field, body.Exceeded = e.Field, e.Exceeded
		return route.JSON(e.Status, withDetails(body, e.Details))
	}
	status := kvstore.HTTPStatusOf(err)
	if status != http.StatusUnauthorized {
		status = failover.HTTPStatus(s.Err(), status)
	}
	return route.JSON(status, body)
}

// withDetails returns one JSON object with the fields of both arguments.
func withDetails(body kvstore.ErrorBody, details any) any {
	if details == nil {
		return body
	}
	fields := map[string]json.RawMessage{}
	for _, part := range []any{details, body} {
		if err := json.Unmarshal(route.JSON(http.StatusOK, part).Body, &fields); err != nil {
			panic("router: the details of an error are an object: " + err.Error())
		}
	}
	return fields
}
