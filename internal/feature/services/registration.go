package services

import (
	"math"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// Defaults and limits of a Registration.
const (
	DefaultWeight = 100
	DefaultTTL    = 10 * time.Second
	TTLMin        = 2 * time.Second
	TTLMax        = 24 * time.Hour
	TextBytesMax  = 1024 // size limit of a tag, a note, a reason or a value of Meta

	itemsMax = 64 // maximum number of entries in each of Tags, Meta and Also
)

// Registration is what an instance reports with each heartbeat.
type Registration struct {
	Root        string // replaces Prefix in the keys, which hides the instance from service discovery; usually empty
	Service, ID string
	Claim       *Claim // identifies the process; nil for a stateless client, whose heartbeats always take effect

	Addr    string // HOST:PORT, or empty
	Weight  int
	Tags    []string
	Meta    map[string]string
	Note    string
	Owner   string
	TTL     time.Duration
	Failing string // why the instance should get no traffic, or empty

	// Renews, if not 0, is a revision at which the instance existed. If it has been deregistered since, the heartbeat changes
	// nothing, and returns ErrWithdrawn.
	Renews int64

	// Also are further keys with their values, which exist while the instance gets traffic.
	Also map[string]string

	// With Leader, the instance gets traffic only while LeaderLease is not 0. Its endpoint is attached to that
	// lease, which the caller renews and revokes, so it ends with the leadership.
	Leader      bool
	LeaderLease int64
}

func (r *Registration) address() address { return address{r.Root, r.Service, r.ID} }

// IsLabel reports whether text is a DNS label in lower case.
func IsLabel(text string) bool {
	if text == "" || len(text) > 63 || text[0] == '-' || text[len(text)-1] == '-' {
		return false
	}
	for _, c := range []byte(text) {
		if (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '-' {
			return false
		}
	}
	return true
}

// CheckName returns the error for the name of a service or an ID that is not a label.
func CheckName(field, name string) error {
	if IsLabel(name) {
		return nil
	}
	return kvstore.Invalid(field, "%.70q is not valid: use 1 to 63 lowercase letters, digits and inner hyphens", name)
}

func checkNames(service, id string) error {
	if err := CheckName("name", service); err != nil {
		return err
	}
	return CheckName("id", id)
}

// splitAddr parses HOST:PORT, where the host is an IP address or a DNS name.
func splitAddr(addr string) (host string, port uint16, err error) {
	host, portText, err := net.SplitHostPort(addr)
	if err != nil || host == "" {
		return "", 0, kvstore.Invalid("addr", "%.70q is not valid: expected HOST:PORT, such as 10.0.0.1:80", addr)
	}
	n, err := strconv.ParseUint(portText, 10, 16)
	if err != nil || n == 0 {
		return "", 0, kvstore.Invalid("addr", "%.70q is not valid: the port must be a number from 1 to 65535", addr)
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		if ip.Unmap().IsUnspecified() || ip.Zone() != "" {
			return "", 0, kvstore.Invalid("addr", "%.70q is not an address that other machines can connect to", addr)
		}
	} else if !isHostName(host) {
		return "", 0, kvstore.Invalid("addr", "%.70q is not valid: the host must be an IP address or a DNS name", addr)
	}
	return host, uint16(n), nil
}

func isHostName(host string) bool {
	labels := strings.Split(strings.ToLower(strings.TrimSuffix(host, ".")), ".")
	for _, label := range labels {
		if !IsLabel(strings.ReplaceAll(label, "_", "x")) { // container names have underscores
			return false
		}
	}
	// Reject a numeric last label, which indicates a mistyped IPv4 address. Check the original host for non-ASCII
	// characters too: ToLower maps some of them to ASCII letters, which pass the loop above.
	return len(host) <= 253 && strings.Trim(labels[len(labels)-1], "0123456789") != "" &&
		!strings.ContainsFunc(host, func(r rune) bool { return r > unicode.MaxASCII })
}

func checkText(field, text string) error {
	if len(text) > TextBytesMax || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return kvstore.Invalid(field, "must be one line of UTF-8 text, of at most %d bytes", TextBytesMax)
	}
	return nil
}

// Line converts any text to a valid note or reason: one line without control characters, cut if necessary.
func Line(text string) string {
	words := strings.FieldsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) })
	text = strings.ToValidUTF8(strings.Join(words, " "), "?")
	return strings.ToValidUTF8(text[:min(len(text), TextBytesMax)], "")
}

// ParsePairs parses texts of the form KEY=VALUE.
func ParsePairs(field string, texts []string) (map[string]string, error) {
	if len(texts) == 0 {
		return nil, nil
	}
	pairs := map[string]string{}
	for _, text := range texts {
		key, value, ok := strings.Cut(text, "=")
		if !ok || key == "" {
			return nil, kvstore.Invalid(field, "%.70q is not valid: expected KEY=VALUE", text)
		}
		if _, twice := pairs[key]; twice {
			return nil, kvstore.Invalid(field, "has the key %.70q more than once", key)
		}
		pairs[key] = value
	}
	return pairs, nil
}

// Check returns a *kvstore.Error that names the first field that is not valid.
func (r *Registration) Check() error {
	if err := checkNames(r.Service, r.ID); err != nil {
		return err
	}
	if r.Addr != "" {
		if _, _, err := splitAddr(r.Addr); err != nil {
			return err
		}
	}
	switch {
	case r.Weight < 1 || r.Weight > math.MaxUint16:
		return kvstore.Invalid("weight", "must be an integer from 1 to %d", math.MaxUint16)
	case r.TTL < TTLMin || r.TTL > TTLMax || r.TTL%time.Second != 0:
		return kvstore.Invalid("ttl", "must be a whole number of seconds, from %v to %v", TTLMin, TTLMax)
	case len(r.Tags) > itemsMax:
		return kvstore.Invalid("tag", "is given more than %d times", itemsMax)
	case len(r.Meta) > itemsMax:
		return kvstore.Invalid("meta", "is given more than %d times", itemsMax)
	case len(r.Also) > itemsMax:
		return kvstore.Invalid("also", "is given more than %d times", itemsMax)
	}
	texts := [][2]string{{"note", r.Note}, {"owner", r.Owner}, {"failing", r.Failing}}
	for _, tag := range r.Tags {
		if tag == "" {
			return kvstore.Invalid("tag", "must not be empty")
		}
		texts = append(texts, [2]string{"tag", tag})
	}
	for key, value := range r.Meta {
		texts = append(texts, [2]string{"meta", key}, [2]string{"meta", value})
	}
	for _, text := range texts {
		if err := checkText(text[0], text[1]); err != nil {
			return err
		}
	}
	for key := range r.Also {
		if strings.HasPrefix(key, Prefix) || !utf8.ValidString(key) {
			return kvstore.Invalid("also", "needs a key in UTF-8 that does not begin with %s", Prefix)
		}
	}
	return nil
}
