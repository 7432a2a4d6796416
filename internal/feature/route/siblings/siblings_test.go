package siblings

import (
	"cmp"
	"errors"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

var testOptions = Options[int]{GapMax: func(Sibling[int]) time.Duration { return 5 * time.Second }, Return: time.Second}

// After a restart of the server, two new processes and an old one arrive in each order.
func TestGroups_AFormerTokenWins(t *testing.T) {
	for _, old := range []Process{{ID: "old", Token: "former"}, {ID: "old", OwnToken: "former"}} {
		for position := range 3 {
			synctest.Test(t, func(t *testing.T) {
				groups := NewGroups[int, int](testOptions)
				var requests sync.WaitGroup
				for _, p := range slices.Insert([]Process{{ID: "a"}, {ID: "b"}}, position, old) {
					requests.Go(func() {
						v := groups.Enter(p, "", func(*int) {})
						defer v.End(t.Context(), nil)
						v.Join(t.Context())
						v.AwaitRestored(t.Context(), nil)
						if token, _ := v.Token(cmp.Or(p.Token, p.OwnToken, p.ID)); token != "former" {
							t.Errorf("with %+v at position %d, %s has the token %q", old, position, p.ID, token)
						}
						time.Sleep(testOptions.Return) // the request is a long poll
					})
					time.Sleep(testOptions.Return / 4)
				}
				requests.Wait()
			})
		}
	}
}

func TestGroups_ForgetSilentAndRejectedProcesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := NewGroups[int, int](testOptions)
		request := func(id, subject string, err error) {
			groups.Enter(Process{ID: id}, subject, func(*int) {}).End(t.Context(), err)
		}
		for i := range 1000 {
			request(strconv.Itoa(i), strconv.Itoa(i%10), nil)
		}
		request("0", "0", errors.New("an outage"))
		request("stranger", "0", errors.New("denied"))
		if groups.processes != 1000 {
			t.Errorf("%d processes are known, want 1000", groups.processes)
		}
		time.Sleep(2 * Memory)
		request("last", "0", nil)
		if groups.processes != 1 || len(groups.groups) != 1 {
			t.Errorf("%d processes in %d groups are left, want one", groups.processes, len(groups.groups))
		}
	})
}

func FuzzParseProcess(f *testing.F) {
	f.Add("host=web1&id=1&name=app.py+on+web1&helper=1&group=a%2525b", "a%b c")
	f.Add("%", "\x00\xff")
	f.Fuzz(func(t *testing.T, header, token string) {
		if p, err := parseProcess(header); (p.ID != "") != (header != "" && err == nil) {
			t.Errorf("%q yields %+v and %v", header, p, err)
		}
		echoed := url.Values{"id": {"1"}, "group": {url.QueryEscape(token)}}.Encode()
		if p, err := parseProcess(echoed); len(echoed) <= headerBytesMax && (err != nil || p.Token != token) {
			t.Errorf("the token %q returns as %q: %v", token, p.Token, err)
		}
	})
}
