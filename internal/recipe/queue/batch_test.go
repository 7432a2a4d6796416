package queue

import (
	"net/http"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/recipe/route"
)

// The route reports the error of the call with its HTTP status, so this holds for both protocols.
func TestBatchResponse_RefusesOnlyWhatWasSurelyNotAdded(t *testing.T) {
	added, denied := &Submission{Added: &queuepb.PutResponse{Id: 1}}, &Submission{Err: status.Error(codes.PermissionDenied, "denied")}
	for _, unknown := range []error{status.Error(codes.Unknown, "broken"), status.Error(codes.Unavailable, "lost"), route.ErrStopping} {
		for _, first := range []*Submission{added, denied} {
			if r, err := batchResponseOf([]*Submission{first, {Err: unknown}}); err == nil || isRefusal(err) {
				t.Errorf("%v after %v yields %v, %v", unknown, first.Err, r, err)
			}
		}
	}
	if _, err := batchResponseOf([]*Submission{denied, denied}); !isRefusal(err) {
		t.Errorf("two denials yield %v", err)
	}
	r, err := batchResponseOf([]*Submission{added, denied})
	if err != nil || r.Results[0].Id != 1 || r.Results[1].Rejection.GetHttpStatus() != http.StatusForbidden {
		t.Errorf("a denial after an added job yields %v, %v", r, err)
	}
}
