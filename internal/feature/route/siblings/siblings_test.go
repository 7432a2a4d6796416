package siblings

import (
	"errors"
	"net/url"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestGroups_ForgetSilentAndRejectedProcesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var groups Groups[int, int]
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
