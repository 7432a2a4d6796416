package dnsserver

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

const (
	ttl         = uint32(services.DNSTTL / time.Second)
	negativeTTL = 1

	// udpBytesMax is the largest message that is not fragmented on any IPv6 path.
	udpBytesMax = 1232

	// Lower bounds for the sizes of records, which limit how many are worth building for one response.
	addressBytesMin = 16
	srvBytesMin     = 20
)

// handler answers for these names below the zone:
//
//	NAME.service       A, AAAA and SRV of the instances that should get traffic
//	TAG.NAME.service   the same, of those with a tag, which may contain dots
//	_NAME._tcp.service SRV (RFC 2782); also _udp
//	ID.NAME.instance   A or AAAA of one instance, whatever its status; the target of SRV records
type handler struct {
	zone    string // in lower case, with the final dot
	source  Source
	queries map[int]*metric.Counter // by response code

	datacenter      string // an optional label before the zone, or ""
	unscaledWeights bool
}

func newHandler(zone string, source Source, metrics *metric.Registry) *handler {
	h := &handler{zone: zone, source: source, queries: map[int]*metric.Counter{}}
	queries := metrics.Counters("kvorum_dns_queries_total", "DNS queries, by response code.", "rcode")
	for code, name := range map[int]string{
		dns.RcodeSuccess: "NOERROR", dns.RcodeNameError: "NXDOMAIN", dns.RcodeServerFailure: "SERVFAIL",
		dns.RcodeRefused: "REFUSED", dns.RcodeFormatError: "FORMERR", dns.RcodeNotImplemented: "NOTIMP",
		dns.RcodeBadVers: "BADVERS",
	} {
		h.queries[code] = queries.With(name)
	}
	return h
}

// respondPacked returns the response to a message, in out if it fits. It returns nil for one that is not a query:
// a response could start a loop between two servers.
func (h *handler) respondPacked(message, out []byte, udp bool) []byte {
	const headerBytes, responseBit = 12, 0x80
	if len(message) < headerBytes || message[2]&responseBit != 0 {
		return nil
	}
	query := new(dns.Msg)
	if err := query.Unpack(message); err != nil {
		query = &dns.Msg{MsgHdr: dns.MsgHdr{Id: binary.BigEndian.Uint16(message)}} // no question: FORMERR
	}
	m := h.respond(query, udp)
	h.queries[m.Rcode].Inc()
	packed, err := m.PackBuffer(out)
	if err != nil {
		return nil
	}
	return packed
}

// response is a response under construction.
type response struct {
	*dns.Msg
	question dns.Question
	size     int // maximum response size that the client accepts
	stale    bool
}

func (h *handler) respond(query *dns.Msg, udp bool) *dns.Msg {
	r := &response{Msg: new(dns.Msg).SetReply(query), size: dns.MaxMsgSize}
	edns := query.IsEdns0()
	if udp {
		r.size = dns.MinMsgSize
		if edns != nil {
			r.size = min(max(int(edns.UDPSize()), dns.MinMsgSize), udpBytesMax) // RFC 6891, 6.2.5
		}
	}
	isOPT := func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeOPT }
	switch {
	case query.Opcode != dns.OpcodeQuery:
		r.Rcode = dns.RcodeNotImplemented
	case len(query.Question) != 1, edns != nil && query.Extra[slices.IndexFunc(query.Extra, isOPT)] != edns:
		r.Rcode = dns.RcodeFormatError // RFC 6891, 6.1.1: at most one OPT record
	case edns != nil && edns.Version() != 0:
		r.Rcode = dns.RcodeBadVers
	default:
		r.question = query.Question[0]
		r.Rcode = h.resolve(r)
	}
	r.Authoritative = r.Rcode == dns.RcodeSuccess || r.Rcode == dns.RcodeNameError
	if r.Authoritative && len(r.Answer) == 0 {
		r.Ns = []dns.RR{h.soa(h.zone)} // RFC 2308, 3
	}
	if edns != nil {
		r.SetEdns0(udpBytesMax, edns.Do())
		if r.stale {
			code := dns.ExtendedErrorCodeStaleAnswer // RFC 8914
			if r.Rcode == dns.RcodeNameError {
				code = dns.ExtendedErrorCodeStaleNXDOMAINAnswer
			}
			r.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_EDE{InfoCode: code}}
		}
	}
	// Omitted additional records do not count as truncation (RFC 2181, 9). Over TCP, a client has no way to get more.
	answers := len(r.Answer)
	r.Truncate(r.size)
	r.Truncated = udp && len(r.Answer) < answers
	return r.Msg
}

// resolve adds the records for the question, and returns the response code. A name that exists only because names
// below it do is not NXDOMAIN, which would deny those too (RFC 8020).
func (h *handler) resolve(r *response) int {
	q := r.question
	name := strings.ToLower(q.Name)
	if q.Qclass != dns.ClassINET || q.Qtype == dns.TypeAXFR || q.Qtype == dns.TypeIXFR ||
		!dns.IsSubDomain(h.zone, name) {
		return dns.RcodeRefused
	}
	labels := dns.SplitDomainName(name)
	labels = labels[:len(labels)-dns.CountLabel(h.zone)]
	slices.Reverse(labels)
	if len(labels) == 0 {
		h.apex(r)
		return dns.RcodeSuccess
	}
	isKind := func(label string) bool { return label == "service" || label == "instance" }
	if !isKind(labels[0]) && strings.EqualFold(labels[0], h.datacenter) {
		labels = labels[1:]
	}
	switch n := len(labels); {
	case n == 0:
		return dns.RcodeSuccess
	case !isKind(labels[0]):
		return dns.RcodeNameError
	case n == 1:
		return dns.RcodeSuccess
	}

	service, below := labels[1], labels[2:]
	slices.Reverse(below)
	srvOnly := labels[0] == "service" && (service == "_tcp" || service == "_udp")
	if srvOnly {
		if len(below) == 0 {
			return dns.RcodeSuccess
		}
		var ok bool
		if service, ok = strings.CutPrefix(below[0], "_"); !ok || len(below) > 1 {
			return dns.RcodeNameError
		}
		below = nil
	}
	if !services.IsLabel(service) {
		return dns.RcodeNameError
	}
	s, stale := h.source.Public(service)
	if s == nil {
		return dns.RcodeServerFailure
	}
	r.stale = stale
	if len(s.Instances) == 0 {
		return dns.RcodeNameError
	}
	label := strings.Join(below, ".")
	if labels[0] == "instance" {
		return resolveInstance(r, s, label)
	}
	switch targets := s.Targets(label); {
	case targets == nil:
		return dns.RcodeNameError
	case q.Qtype == dns.TypeSRV, srvOnly && q.Qtype == dns.TypeANY:
		h.addSRV(r, s.Name, targets)
	case !srvOnly:
		r.addAddresses(targets.V4, targets.V6)
	}
	return dns.RcodeSuccess
}

// resolveInstance is resolve for LABEL.NAME.instance. The label is empty for NAME.instance.
func resolveInstance(r *response, s *services.Service, label string) int {
	if label == "" {
		return dns.RcodeSuccess
	}
	in := findInstance(s, label)
	if in == nil {
		return dns.RcodeNameError
	}
	r.addAddresses(services.AddressesOf(in))
	return dns.RcodeSuccess
}

func (h *handler) apex(r *response) {
	switch r.question.Qtype {
	case dns.TypeSOA, dns.TypeANY:
		r.Answer = []dns.RR{h.soa(r.question.Name)}
	case dns.TypeNS:
		r.Answer = []dns.RR{&dns.NS{Hdr: header(r.question.Name, dns.TypeNS), Ns: h.zone}}
	}
}

// soa returns the SOA record. Its serial is constant, because the zone is never transferred.
func (h *handler) soa(name string) dns.RR {
	return &dns.SOA{
		Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeSOA, Class: dns.ClassINET, Ttl: negativeTTL},
		Ns:  h.zone, Mbox: "hostmaster." + h.zone,
		Serial: 1, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: negativeTTL,
	}
}

func header(name string, rrtype uint16) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: rrtype, Class: dns.ClassINET, Ttl: ttl}
}

func addressRecord(name string, ip netip.Addr) dns.RR {
	if ip.Is4() {
		return &dns.A{Hdr: header(name, dns.TypeA), A: ip.AsSlice()}
	}
	return &dns.AAAA{Hdr: header(name, dns.TypeAAAA), AAAA: ip.AsSlice()}
}

// addAddresses adds the addresses of the requested type. ANY gets one set of records (RFC 8482, 4.1).
func (r *response) addAddresses(v4, v6 []netip.Addr) {
	var addresses []netip.Addr
	switch qtype := r.question.Qtype; {
	case qtype == dns.TypeA, qtype == dns.TypeANY && len(v4) > 0:
		addresses = v4
	case qtype == dns.TypeAAAA, qtype == dns.TypeANY:
		addresses = v6
	}
	for _, i := range sample(len(addresses), r.size/addressBytesMin) {
		r.Answer = append(r.Answer, addressRecord(r.question.Name, addresses[i]))
	}
}

func (h *handler) addSRV(r *response, service string, targets *services.Targets) {
	factor := targets.WeightFactor
	if h.unscaledWeights {
		factor = 1
	}
	named := map[string]bool{} // instances with the same host name and port have the same record
	for _, i := range sample(len(targets.Instances), r.size/srvBytesMin) {
		in := targets.Instances[i]
		srv := &dns.SRV{
			Hdr:      header(r.question.Name, dns.TypeSRV),
			Priority: 1, Weight: uint16(in.Weight * factor), Port: in.Port,
		}
		if ip := in.IP(); ip.IsValid() {
			srv.Target = instanceLabel(in.ID) + "." + service + ".instance." + h.zone
			r.Extra = append(r.Extra, addressRecord(srv.Target, ip))
		} else if srv.Target = dns.CanonicalName(in.Host); named[srv.String()] {
			continue
		} else {
			named[srv.String()] = true
		}
		r.Answer = append(r.Answer, srv)
	}
}

// sample returns the indexes below n in random order, or limit consecutive ones from a random start if there are
// more. The limit is more than fit into the response, which is then truncated.
func sample(n, limit int) []int {
	indexes := rand.Perm(min(n, limit))
	if n > limit {
		start := rand.IntN(n)
		for i := range indexes {
			indexes[i] = (start + indexes[i]) % n
		}
	}
	return indexes
}

// instanceLabel returns the label of an instance. The ID that another program has chosen may not be a valid one.
func instanceLabel(id string) string {
	if services.IsLabel(id) {
		return id
	}
	hash := fnv.New64a()
	hash.Write([]byte(id))
	return fmt.Sprintf("id-%016x", hash.Sum64())
}

func findInstance(s *services.Service, label string) *services.Instance {
	i, found := slices.BinarySearchFunc(s.Instances, label, func(in services.Instance, id string) int {
		return strings.Compare(in.ID, id)
	})
	if !found && strings.HasPrefix(label, "id-") {
		i = slices.IndexFunc(s.Instances, func(in services.Instance) bool { return instanceLabel(in.ID) == label })
		found = i >= 0
	}
	if !found {
		return nil
	}
	return &s.Instances[i]
}
