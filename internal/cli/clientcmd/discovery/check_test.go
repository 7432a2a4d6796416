package discovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	_ "github.com/kvorum/kvorum/internal/testenv"
)

func TestParse_ChecksRealServers(t *testing.T) {
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/moved" {
			http.Redirect(w, r, "/broken", http.StatusFound)
		} else {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}))
	defer web.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server, states := grpc.NewServer(), health.NewServer()
	states.SetServingStatus("db", grpc_health_v1.HealthCheckResponse_NOT_SERVING)
	grpc_health_v1.RegisterHealthServer(server, states)
	go server.Serve(l)
	defer server.Stop()

	addr := l.Addr().String()
	for text, want := range map[string]string{
		web.URL + "/moved": "", web.URL + "/broken?key=secret": "status 500",
		"tcp://" + addr: "", "grpc://" + addr: "", "grpc://" + addr + "/db": "NOT_SERVING",
		"tcp://localhost": "port", "ftp://localhost:21": "scheme", "localhost:80": "expected a URL",
	} {
		c, err := ParseCheck(text, CheckOptions{Header: http.Header{"Host": {"shop.example"}, "X-Key": {"1"}}})
		if err == nil {
			err = c.Run(t.Context())
		}
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) ||
			strings.Contains(c.Name, "secret") {
			t.Errorf("%s: %s: %v, want %q", text, c.Name, err, want)
		}
	}
}

func TestMonitor_ReportsTheLatestCauseAtALimitedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const causes = "abcddddddddde" // one in each second
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(len(causes))*time.Second-1)
		defer cancel()
		began, got := time.Now(), ""
		second := func() int { return int(time.Since(began) / time.Second) }
		probe := Check{Run: func(context.Context) error { return errors.New(causes[second():][:1]) }}
		m := Monitor{Checks: []Check{probe}, Interval: time.Second, Timeout: time.Second, FailAfter: 2, PassAfter: 2}
		m.Run(ctx, func(err error) { got += fmt.Sprintf("%d%v, ", second(), err) })
		if want := "0: a, 5: d, 12: e, "; got != want {
			t.Errorf("reported %q, want %q", got, want)
		}
	})
}

func TestMonitor_NeedsConsecutiveResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			results = "--+-++-+-hh+++" // h hangs
			want    = "-    +   -  + "
		)
		ctx, cancel := context.WithCancel(t.Context())
		got, i := []byte(strings.Repeat(" ", len(results))), -1
		probe := Check{Run: func(ctx context.Context) error {
			switch i++; {
			case i == len(results):
				cancel()
			case results[i] == 'h':
				<-ctx.Done()
			case results[i] == '+':
				return nil
			}
			return errors.New("failed")
		}}
		m := Monitor{Checks: []Check{probe}, Interval: time.Second, Timeout: time.Second, FailAfter: 2, PassAfter: 2}
		m.Run(ctx, func(err error) {
			if got[i] = '+'; err != nil {
				got[i] = '-'
			}
		})
		if string(got) != want {
			t.Errorf("reported %q, want %q", got, want)
		}
	})
}

func TestParse_LeavesNoConnectionAtAFrozenServer(t *testing.T) {
	for _, scheme := range []string{"http", "https", "grpc", "grpcs"} {
		t.Run(scheme, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			c, err := ParseCheck(scheme+"://"+l.Addr().String(), CheckOptions{})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			result := make(chan error, 1)
			go func() { result <- c.Run(ctx) }()
			conn, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
			if _, err := conn.Read(make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			cancel()
			if _, err := io.Copy(io.Discard, conn); err != nil {
				t.Errorf("the connection outlasts the check: %v", err)
			}
			if <-result == nil {
				t.Error("the check has passed")
			}
		})
	}
}
