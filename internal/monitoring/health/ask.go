package health

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// CallFacts is the call by which members ask each other for their Facts. Request: empty, or Brief.
// Response: the Facts as JSON, so that members of different versions understand each other.
const CallFacts = "report"

// Brief is the request for what a member knows without its server and machine. The leader asks for it
// once a second.
const Brief = "brief"

// Call calls a method of another member.
type Call func(ctx context.Context, method string, request []byte) ([]byte, error)

// Rejected reports whether a call failed because the other member does not know the caller as a member.
func Rejected(err error) bool { return errors.Is(err, lineage.ErrUnknownCaller) }

// Ask returns the facts of the member that call reaches.
func Ask(ctx context.Context, call Call) (f Facts, err error) {
	return f, f.add(ctx, call, CallFacts, "")
}

// AskBriefly returns the brief facts of the member that call reaches.
func AskBriefly(ctx context.Context, call Call) (f Facts, err error) {
	err = f.add(ctx, call, CallFacts, Brief)
	if err == nil && f.Syncs == nil {
		err = fmt.Errorf("the member does not report its disk latency")
	}
	return f, err
}

func (f *Facts) add(ctx context.Context, call Call, method, request string) error {
	response, err := call(ctx, method, []byte(request))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(response, f); err != nil {
		return fmt.Errorf("read the facts of a member: %w", err)
	}
	return nil
}
