package route

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

func FuzzParseParams(f *testing.F) {
	f.Add("a=1", `{"tag":["x",2],"b":null}`)
	f.Add("tag=1", "tag=2&a=%zz")
	f.Add("a=1", `{"a":{"k":"v"}}`)
	f.Fuzz(func(t *testing.T, query, body string) {
		params, err := parseParams(query, []byte(body), []Parameter{Text("a", ""), List("tag", "")})
		if e := (*kvstore.Error)(nil); err != nil && (!errors.As(err, &e) || e.Status != http.StatusBadRequest) {
			t.Errorf("error %v", err)
		}
		for name := range params {
			if !slices.Contains([]string{"a", "tag"}, name) || len(params["a"]) > 1 {
				t.Errorf("accepted %v", params)
			}
		}
	})
}

func TestFailure_DoesNotDependOnAText(t *testing.T) {
	known := []Parameter{Failure("error", ""), Boolean("failed", ""), Boolean("broken", "")}
	for body, want := range map[string]bool{
		"": false, "error=": false, "failed=false&error=": false, `{"error": false }`: false, `{"error":null,"failed":false}`: false,
		"error=x": true, "failed=true": true, "failed=true&error=%0A": true, "broken=true&error=": true, "failed=false&error=x": true,
		`{"error":true}`: true, `{"error":"false"}`: true, `{"error":null,"failed":true}`: true,
	} {
		params, errParse := parseParams("", []byte(body), known)
		text, err := (&Request{Params: params}).Failure("error", "failed", "broken")
		if errParse != nil || err != nil || (strings.TrimSpace(text) != "") != want {
			t.Errorf("%s: got %q, %v and %v", body, text, errParse, err)
		}
	}
}
