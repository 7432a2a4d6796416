package config

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// value gives access to a field of a Server: it parses text, and returns the
// field for logs and help.
type value struct {
	field   any // points to the field
	set     func(text string) error
	setList func(items []string) error // nil: not a list
	show    func() any
	isBool  bool // a flag without a value means true
	nanos   bool // a number in a file is in nanoseconds
	bytes   bool // a number without a unit is in bytes

	largeNanos bool // as nanos, but only for a millisecond or more

	types []string // JSON schema types of the value; nil means string
	words []string // the only values, if not nil
}

func of[T any](field *T, parse func(string) (T, error), show func(T) any) value {
	return value{
		field: field,
		set: func(text string) error {
			v, err := parse(text)
			if err != nil {
				return err
			}
			*field = v
			return nil
		},
		show: func() any { return show(*field) },
	}
}

func same[T any](v T) any { return v }

func text(field *string) value {
	return of(field, func(text string) (string, error) { return text, nil }, same)
}

func truth(field *bool) value {
	v := of(field, ParseBool, same)
	v.isBool, v.types = true, []string{"boolean"}
	return v
}

// ParseBool parses the value of a setting that is true or false.
func ParseBool(text string) (bool, error) {
	if b, err := strconv.ParseBool(text); err == nil {
		return b, nil
	}
	switch strings.ToLower(text) { // etcd accepts all of them in a file, because they are truth values in YAML
	case "true", "yes", "y", "on":
		return true, nil
	case "false", "no", "n", "off":
		return false, nil
	}
	return false, errors.New("must be true or false")
}

// number accepts integers in [least, most].
func number[T int | int64 | uint32 | uint64](field *T, least, most T) value {
	v := of(field, func(text string) (T, error) {
		var n T
		var err error
		if least < 0 {
			var i int64
			i, err = strconv.ParseInt(text, 10, 64)
			n = T(i)
		} else {
			var u uint64
			u, err = strconv.ParseUint(text, 10, 64)
			if n = T(u); uint64(n) != u {
				err = strconv.ErrRange
			}
		}
		if err != nil || n < least || n > most {
			if uint64(most) >= math.MaxInt64 {
				return 0, fmt.Errorf("must be an integer of at least %d", least)
			}
			return 0, fmt.Errorf("must be an integer from %d to %d", least, most)
		}
		return n, nil
	}, same)
	v.types = []string{"integer"}
	return v
}

// size accepts a number of bytes, with or without a unit: 2147483648, 2GiB,
// 1.5MB.
func size(field *int64, least int64) value {
	v := of(field, func(text string) (int64, error) {
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			var u uint64
			if u, err = humanize.ParseBytes(text); u > math.MaxInt64 {
				err = strconv.ErrRange
			}
			n = int64(u)
		}
		if err != nil {
			return 0, errors.New("must be a number of bytes such as 2147483648 or 2GiB")
		}
		if n < least {
			return 0, fmt.Errorf("must be at least %d bytes", least)
		}
		return n, nil
	}, same)
	v.bytes, v.types = true, numberOrText
	return v
}

var numberOrText = []string{"integer", "string"}

func showDuration(d time.Duration) any { return d.String() }

// duration accepts values such as 10s or 1m30s. A number without a unit is
// accepted only in a file, where it means nanoseconds as in etcd.
func duration(field *time.Duration, least time.Duration) value {
	v := of(field, func(text string) (time.Duration, error) {
		d, err := timeparse.ParseWithUnit(text)
		if err != nil {
			return 0, errors.New("must be a duration with a unit, such as 500ms, 10s or 2h")
		}
		if d < least {
			return 0, fmt.Errorf("must be at least %v", least)
		}
		return d, nil
	}, showDuration)
	v.nanos, v.types = true, numberOrText
	return v
}

// unitDuration is a duration that etcd does not have. In a file, a number that is too large for anything but
// nanoseconds is accepted. A smaller one, such as 3600, needs a unit.
func unitDuration(field *time.Duration, least time.Duration) value {
	v := duration(field, least)
	v.nanos, v.largeNanos, v.types = false, true, nil
	return v
}

// counted accepts a duration, or a number of units.
func counted(field *time.Duration, unit, least time.Duration) value {
	v := of(field, func(text string) (time.Duration, error) {
		d, err := timeparse.ParseWithUnit(text)
		if n, ierr := strconv.ParseInt(text, 10, 64); ierr == nil {
			if n > int64(math.MaxInt64/unit) || n < 0 {
				return 0, fmt.Errorf("must be less than %v", time.Duration(math.MaxInt64))
			}
			d, err = time.Duration(n)*unit, nil
		}
		if err != nil {
			return 0, fmt.Errorf("must be a duration such as %v", 100*unit)
		}
		if d < least {
			return 0, fmt.Errorf("must be at least %v", least)
		}
		return d, nil
	}, showDuration)
	v.types = numberOrText
	return v
}

// oneOf accepts one of words, in upper or lower case.
func oneOf(field *string, words ...string) value {
	v := of(field, func(text string) (string, error) {
		i := slices.IndexFunc(words, func(word string) bool { return strings.EqualFold(word, text) })
		if i < 0 {
			return "", fmt.Errorf("must be one of %s", strings.Join(words, ", "))
		}
		return words[i], nil
	}, same)
	v.words = words
	return v
}

// list accepts values separated by commas. A file may also contain a YAML list,
// whose items may contain commas.
func list(field *[]string) value {
	v := value{show: func() any { return append([]string{}, *field...) }, types: textOrList}
	v.setList = func(items []string) error {
		*field = nil
		for _, item := range items {
			if item = strings.TrimSpace(item); item != "" {
				*field = append(*field, item)
			}
		}
		return nil
	}
	v.set = func(text string) error { return v.setList(strings.Split(text, ",")) }
	return v
}

var textOrList = []string{"string", "array"}

// URLs are addresses to listen on or to advertise, sorted and without duplicates.
type URLs []url.URL

// Strings returns the addresses as text.
func (u URLs) Strings() []string {
	all := make([]string, len(u))
	for i := range u {
		all[i] = u[i].String()
	}
	return all
}

// String returns the addresses, separated by commas.
func (u URLs) String() string { return strings.Join(u.Strings(), ",") }

func urls(field *URLs) value {
	v := value{show: func() any { return field.Strings() }, types: textOrList}
	v.setList = func(items []string) error {
		parsed, err := ParseURLs(items)
		if err == nil {
			*field = parsed
		}
		return err
	}
	v.set = func(text string) error { return v.setList(strings.Split(text, ",")) }
	return v
}

// ParseURLs parses http, https, unix and unixs URLs. The first two consist of a
// host and a port.
func ParseURLs(items []string) (URLs, error) {
	var all URLs
	for _, item := range items {
		item = strings.TrimSpace(item)
		if item == "" {
			continue
		}
		u, err := url.Parse(item)
		if host, port, split := net.SplitHostPort(item); err != nil && split == nil && host != "" && port != "" {
			return nil, fmt.Errorf("%w: write http://%s or https://%s", err, item, item)
		}
		if err != nil {
			return nil, err
		}
		switch u.Scheme {
		case "http", "https":
			if _, port, err := net.SplitHostPort(u.Host); err != nil || port == "" {
				return nil, fmt.Errorf("%s has no port: write %s://HOST:PORT", item, u.Scheme)
			}
			if u.Path == "/" {
				u.Path = ""
			}
			if u.Path != "" || u.RawQuery != "" || u.Fragment != "" || u.User != nil {
				return nil, fmt.Errorf("%s must consist of a host and a port only: write %s://%s", item, u.Scheme, u.Host)
			}
		case "unix", "unixs":
			if u.Host+u.Path == "" {
				return nil, fmt.Errorf("%s has no path: write %s:///path/to/socket", item, u.Scheme)
			}
		default:
			return nil, fmt.Errorf("%s must start with http://, https://, unix:// or unixs://", item)
		}
		all = append(all, *u)
	}
	slices.SortFunc(all, func(a, b url.URL) int { return strings.Compare(a.String(), b.String()) })
	return slices.CompactFunc(all, func(a, b url.URL) bool { return a.String() == b.String() }), nil
}

// TLSVersion is a TLS version as in package crypto/tls; 0 is Go's default.
type TLSVersion uint16

var tlsVersions = map[string]TLSVersion{
	"":       0,
	"TLS1.2": tls.VersionTLS12,
	"TLS1.3": tls.VersionTLS13,
}

// String returns the version as the flags have it.
func (v TLSVersion) String() string {
	for name, number := range tlsVersions {
		if number == v {
			return name
		}
	}
	return fmt.Sprintf("TLSVersion(%#x)", uint16(v))
}

func tlsVersion(field *TLSVersion) value {
	v := of(field, func(text string) (TLSVersion, error) {
		v, ok := tlsVersions[text]
		if !ok {
			return 0, errors.New("must be TLS1.2 or TLS1.3; older versions are not secure")
		}
		return v, nil
	}, func(v TLSVersion) any { return v.String() })
	v.words = sortedKeys(tlsVersions)
	return v
}

// years accepts a number of years.
func years(field *time.Duration) value {
	const year = 365 * 24 * time.Hour
	v := of(field, func(text string) (time.Duration, error) {
		n, err := strconv.ParseUint(text, 10, 8)
		if err != nil || n == 0 || n > 100 {
			return 0, errors.New("must be a number of years from 1 to 100")
		}
		return time.Duration(n) * year, nil
	}, func(d time.Duration) any { return int64(d / year) })
	v.types = []string{"integer"}
	return v
}

func rotation(field *Rotation) value {
	return of(field, func(text string) (Rotation, error) {
		r := Rotation{MaxMegabytes: 100}
		if err := json.Unmarshal([]byte(text), &r); err != nil {
			return r, fmt.Errorf(`must be JSON such as {"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}: %v`, err)
		}
		if r.MaxMegabytes < 0 || r.MaxAgeDays < 0 || r.MaxBackups < 0 {
			return r, errors.New("numbers must not be negative")
		}
		return r, nil
	}, same)
}

// AuthToken configures how auth tokens are created: random strings that each
// member remembers, or signed JWTs.
type AuthToken struct {
	Kind           string // "simple" or "jwt"
	SignMethod     string
	PublicKeyFile  string
	PrivateKeyFile string        // "": tokens are only verified
	TTL            time.Duration // lifetime of a JWT
}

// String returns the value of the flag.
func (t AuthToken) String() string {
	if t.Kind != "jwt" {
		return t.Kind
	}
	parts := []string{"jwt"}
	for _, o := range []struct{ key, value string }{
		{"sign-method", t.SignMethod}, {"pub-key", t.PublicKeyFile}, {"priv-key", t.PrivateKeyFile}, {"ttl", t.TTL.String()},
	} {
		if o.value != "" {
			parts = append(parts, o.key+"="+o.value)
		}
	}
	return strings.Join(parts, ",")
}

func authToken(field *AuthToken) value {
	return of(field, parseAuthToken, func(t AuthToken) any { return t.String() })
}

func parseAuthToken(text string) (AuthToken, error) {
	kind, rest, more := strings.Cut(text, ",")
	if kind == "simple" || kind == "" {
		return AuthToken{Kind: "simple"}, nil
	}
	t := AuthToken{Kind: kind, TTL: 5 * time.Minute}
	if kind != "jwt" {
		return t, fmt.Errorf("must be simple, or jwt with its options")
	}
	for more {
		var option string
		option, rest, more = strings.Cut(rest, ",")
		key, value, _ := strings.Cut(option, "=")
		switch key {
		case "sign-method":
			t.SignMethod = value
		case "pub-key":
			t.PublicKeyFile = value
		case "priv-key":
			t.PrivateKeyFile = value
		case "ttl":
			ttl, err := timeparse.ParseWithUnit(value)
			if err != nil || ttl <= 0 {
				return t, fmt.Errorf("ttl=%s: must be a duration with a unit, such as 5m", value)
			}
			t.TTL = ttl
		default:
			return t, fmt.Errorf("unknown jwt option %q: expected sign-method, pub-key, priv-key or ttl", key)
		}
	}
	if t.SignMethod == "" {
		return t, errors.New("jwt requires sign-method, such as sign-method=RS256")
	}
	if t.PublicKeyFile == "" && t.PrivateKeyFile == "" {
		return t, errors.New("jwt requires priv-key to sign tokens, or pub-key to only verify them")
	}
	return t, nil
}

// enforced accepts one of words but always uses the first, for settings that etcd
// still parses and no longer honours.
func enforced(field *string, words ...string) value {
	v := oneOf(new(string), words...)
	accept := v.set
	v.set = func(text string) error {
		*field = words[0]
		return accept(text)
	}
	v.show = func() any { return *field }
	return v
}
