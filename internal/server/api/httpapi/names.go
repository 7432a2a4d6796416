package httpapi

import (
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// checkName applies the rules for the names of services and queues, so that the console needs no copy of them.
func checkName(r *request) (*apiclient.SyntaxResult, error) {
	var problem error
	switch name := r.Params.Get("name"); r.Params.Get("kind") {
	case "service":
		problem = services.CheckName("name", name)
	case "queue":
		problem = queue.CheckName(name)
	default:
		return nil, kvstore.Invalid("kind", "must be service or queue")
	}
	if problem == nil {
		return &apiclient.SyntaxResult{}, nil
	}
	return &apiclient.SyntaxResult{Problem: new(problem.Error())}, nil
}
