package coord

import (
	"errors"
	"net/http"
	"slices"
	"testing"
)

func FuzzParseParams(f *testing.F) {
	f.Add("a=1", `{"tag":["x",2],"b":null}`)
	f.Add("tag=1", "tag=2&a=%zz")
	f.Add("a=1", `{"a":{"k":"v"}}`)
	f.Fuzz(func(t *testing.T, query, body string) {
		params, err := parseParams(query, []byte(body), []Parameter{Text("a", ""), List("tag", "")})
		if e := (*Error)(nil); err != nil && (!errors.As(err, &e) || e.Status != http.StatusBadRequest) {
			t.Errorf("error %v", err)
		}
		for name := range params {
			if !slices.Contains([]string{"a", "tag"}, name) || len(params["a"]) > 1 {
				t.Errorf("accepted %v", params)
			}
		}
	})
}
