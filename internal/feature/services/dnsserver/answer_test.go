package dnsserver

import (
	"context"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

type fixed map[string]*services.Service

func (fixed) Publish(string) {}

func (f fixed) Public(name string) (*services.Service, bool) {
	if s, ok := f[name]; ok {
		return s, false
	}
	return &services.Service{Name: name}, false
}

func testHandler() *handler {
	instance := func(id, host string, port uint16, tags ...string) services.Instance {
		return services.Instance{ID: id, Addr: "set", Host: host, Port: port, Weight: 100, Tags: tags}
	}
	web := []services.Instance{
		instance("a", "10.0.0.1", 80, "EU", "eu"), instance("b", "10.0.0.1", 81, "v1.2.X"), instance("c", "fd00::1", 80),
		instance("d", "web.example", 80), instance("e", "web.example", 80), {ID: "machine"},
		instance("x:80", "10.0.0.2", 80), instance("z", "10.0.0.9", 80, "old"),
	}
	source := fixed{"web": {Name: "web", Instances: web, Routed: web[:7]}, "loading": nil}
	for _, n := range []int{8, 100, 5000} {
		s := &services.Service{Name: fmt.Sprint("s", n)}
		for i := range n {
			s.Instances = append(s.Instances, instance(fmt.Sprint("n", i), fmt.Sprintf("10.0.%d.%d", i>>8, i&255), 80))
		}
		s.Routed, source[s.Name] = s.Instances, s
	}
	return newHandler("z.", source, new(metric.Registry))
}

// exchange returns the response as a client decodes it, and its size.
func exchange(t *testing.T, h *handler, q *dns.Msg, udp bool) (*dns.Msg, int) {
	t.Helper()
	packed, err := h.respond(q, udp).Pack()
	r := new(dns.Msg)
	if err == nil {
		err = r.Unpack(packed)
	}
	if err != nil {
		t.Fatalf("the response to %v: %v", q, err)
	}
	return r, len(packed)
}

func TestRespond_Names(t *testing.T) {
	h, foreign := testHandler(), instanceLabel("x:80")
	h.datacenter = "DC1"
	srv := "NOERROR 1 100 80 a.web.instance.z., 1 100 80 c.web.instance.z., 1 100 80 " + foreign +
		".web.instance.z., 1 100 80 web.example., 1 100 81 b.web.instance.z."
	for question, want := range map[string]string{
		"wEb.Service.Z. A":             "NOERROR 10.0.0.1, 10.0.0.2",
		"web.service.z. ANY":           "NOERROR 10.0.0.1, 10.0.0.2",
		"web.service.z. AAAA":          "NOERROR fd00::1",
		"web.service.z. SRV":           srv,
		"_web._tcp.service.z. SRV":     srv,
		"eu.web.service.z. A":          "NOERROR 10.0.0.1",
		"v1.2.x.web.service.z. SRV":    "NOERROR 1 100 81 b.web.instance.z.",
		"2.x.web.service.z. A":         "NOERROR",
		"v1.2.web.service.z. A":        "NXDOMAIN",
		"a.z.web.instance.z. A":        "NXDOMAIN",
		"_web.a._tcp.service.z. SRV":   "NXDOMAIN",
		"z.web.instance.z. A":          "NOERROR 10.0.0.9",
		foreign + ".web.instance.z. A": "NOERROR 10.0.0.2",
		"web.service.dc1.z. A":         "NOERROR 10.0.0.1, 10.0.0.2",
		"dc1.z. NS":                    "NOERROR",
		"web.service.dc2.z. A":         "NXDOMAIN",
		"z. NS":                        "NOERROR z.",
		"web.service.z. MX":            "NOERROR",
		"eu.web.service.z. AAAA":       "NOERROR",
		"old.web.service.z. A":         "NOERROR",
		"_web._tcp.service.z. A":       "NOERROR",
		"_tcp.service.z. A":            "NOERROR",
		"service.z. A":                 "NOERROR",
		"web.instance.z. A":            "NOERROR",
		"none.service.z. A":            "NXDOMAIN",
		"none.web.service.z. A":        "NXDOMAIN",
		"none.web.instance.z. A":       "NXDOMAIN",
		"web.service.z.service.z. A":   "NXDOMAIN",
		`web\.service.z. A`:            "NXDOMAIN",
		"loading.service.z. A":         "SERVFAIL",
		"example.org. A":               "REFUSED",
		"web.service.xz. A":            "REFUSED",
		". NS":                         "REFUSED",
		"z. AXFR":                      "REFUSED",
	} {
		name, qtype, _ := strings.Cut(question, " ")
		r, _ := exchange(t, h, new(dns.Msg).SetQuestion(name, dns.StringToType[qtype]), false)
		var records []string
		for _, rr := range r.Answer {
			records = append(records, strings.TrimPrefix(rr.String(), rr.Header().String()))
		}
		slices.Sort(records)
		if got := strings.TrimSpace(dns.RcodeToString[r.Rcode] + " " + strings.Join(records, ", ")); got != want {
			t.Errorf("%s: %s, want %s", question, got, want)
		}
		negative := want == "NOERROR" || want == "NXDOMAIN"
		if negative != (len(r.Ns) == 1) || r.Authoritative != (want[0] == 'N') || r.RecursionAvailable ||
			r.Question[0].Name != name || r.IsEdns0() != nil {
			t.Errorf("%s: %v", question, r)
		}
	}
}

func TestRespond_TruncatesOnlyAnswers(t *testing.T) {
	h := testHandler()
	for _, tt := range []struct {
		service        string
		qtype, edns    uint16
		udp, truncated bool
		size, answers  int // at most, and at least
	}{
		{"s8", dns.TypeSRV, 0, true, false, 512, 8}, // some addresses are left out
		{"s100", dns.TypeA, 0, true, true, 512, 25},
		{"s100", dns.TypeA, 100, true, true, 512, 25},
		{"s100", dns.TypeA, 4096, true, true, 1232, 70},
		{"s100", dns.TypeSRV, 0, false, false, 65535, 100},
		{"s5000", dns.TypeA, 4096, false, false, 65535, 4000},
		{"s5000", dns.TypeSRV, 0, false, false, 65535, 1000},
	} {
		q := new(dns.Msg).SetQuestion(tt.service+".service.z.", tt.qtype)
		if tt.edns != 0 {
			q.SetEdns0(tt.edns, false)
		}
		r, size := exchange(t, h, q, tt.udp)
		if r.Truncated != tt.truncated || size > tt.size || len(r.Answer) < tt.answers ||
			(r.IsEdns0() != nil) != (tt.edns != 0) {
			t.Errorf("%+v: %d answers in %d bytes, truncated: %v", tt, len(r.Answer), size, r.Truncated)
		}
	}
}

func TestRespond_RejectsBadEDNS(t *testing.T) {
	q := new(dns.Msg).SetQuestion("web.service.z.", dns.TypeA).SetEdns0(1232, false)
	q.IsEdns0().SetVersion(1)
	if r, _ := exchange(t, testHandler(), q, true); r.Rcode != dns.RcodeBadVers || r.IsEdns0().Version() != 0 {
		t.Errorf("version 1: %v", r)
	}
	if r, _ := exchange(t, testHandler(), q.SetEdns0(1232, false), true); r.Rcode != dns.RcodeFormatError {
		t.Errorf("two OPT records: %v", r)
	}
}

func FuzzRespond(f *testing.F) {
	for _, name := range []string{"web.service.z.", "_s100._tcp.service.z.", "a.web.instance.z.", "."} {
		packed, _ := new(dns.Msg).SetQuestion(name, dns.TypeSRV).SetEdns0(600, true).Pack()
		f.Add(packed)
	}
	h := testHandler()
	f.Fuzz(func(t *testing.T, packed []byte) {
		response, r := h.respondPacked(packed, nil, true), new(dns.Msg)
		if isQuery := len(packed) >= 12 && packed[2]&0x80 == 0; isQuery != (response != nil) {
			t.Fatalf("the response to %x is %x", packed, response)
		} else if isQuery && (r.Unpack(response) != nil || len(response) > udpBytesMax || !slices.Equal(response[:2], packed[:2])) {
			t.Errorf("%d bytes: %v", len(response), r)
		}
	})
}

// A client accepts a response only from the address that it has asked.
func TestServe_RespondsFromTheQueriedAddress(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has more than one loopback address")
	}
	s, err := Listen(Options{Address: "0.0.0.0:0", Domain: "z"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	ctx, cancel := context.WithCancel(t.Context())
	served := make(chan error)
	go func() { served <- s.Serve(ctx, testHandler().source, new(metric.Registry)) }()
	_, port, _ := net.SplitHostPort(s.Addr())
	client := dns.Client{Timeout: time.Minute}
	if r, _, err := client.Exchange(new(dns.Msg).SetQuestion("web.service.z.", dns.TypeA), "127.0.0.9:"+port); err != nil || len(r.Answer) != 2 {
		t.Errorf("%v, %v", r, err)
	}
	cancel()
	if err := <-served; err != nil {
		t.Error(err)
	}
}

// A tag must not make a query dearer, however large the service is.
func BenchmarkRespond(b *testing.B) {
	s := &services.Service{Name: "web"}
	for i := range 10_000 {
		s.Instances = append(s.Instances, services.Instance{
			ID: fmt.Sprint("n", i), Addr: "set", Host: fmt.Sprintf("10.0.%d.%d", i>>8, i&255), Port: 80, Weight: 100,
			Tags: []string{"prod"},
		})
	}
	s.Routed = s.Instances
	h := newHandler("z.", fixed{"web": s}, new(metric.Registry))
	for _, name := range []string{"web.service.z.", "prod.web.service.z."} {
		b.Run("name="+name, func(b *testing.B) {
			q := new(dns.Msg).SetQuestion(name, dns.TypeA)
			for b.Loop() {
				if r := h.respond(q, true); len(r.Answer) == 0 {
					b.Fatal(r)
				}
			}
		})
	}
}
