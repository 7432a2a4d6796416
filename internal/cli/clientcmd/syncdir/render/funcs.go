package render

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"time"
)

// sharedFuncs are the functions of both dialects. All but trim and the comparisons have confd's names and arguments.
var sharedFuncs = template.FuncMap{
	"base": path.Base, "dir": path.Dir,
	"contains": strings.Contains, "replace": strings.Replace, "toLower": strings.ToLower, "toUpper": strings.ToUpper,
	"trim": strings.TrimSpace, "trimSuffix": strings.TrimSuffix,
	"atoi": strconv.Atoi, "parseBool": strconv.ParseBool,
	"base64Encode": func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) },
	"base64Decode": func(text string) (string, error) {
		decoded, err := base64.StdEncoding.DecodeString(text)
		return string(decoded), err
	},

	"add": func(x, y int) int { return x + y },
	"sub": func(x, y int) int { return x - y },
	"mul": func(x, y int) int { return x * y },
	"div": func(x, y int) int { return x / y }, // package template turns a panic into an error
	"mod": func(x, y int) int { return x % y },
	"seq": seq,

	"json": parseJSON, "jsonArray": parseJSONArray,
	"eq": comparison("eq"), "ne": comparison("ne"),
	"lt": comparison("lt"), "le": comparison("le"), "gt": comparison("gt"), "ge": comparison("ge"),

	"map": makeMap, "reverse": reverse,
	"sortByLength":   func(list []string) []string { return byLength(list, func(s string) string { return s }) },
	"sortKVByLength": func(list []Pair) []Pair { return byLength(list, func(p Pair) string { return p.Key }) },

	"datetime": time.Now,
	"getenv":   func(name string, otherwise ...string) string { return cmp.Or(os.Getenv(name), cmp.Or(otherwise...)) },
	"fileExists": func(name string) bool {
		_, err := os.Stat(name)
		return !errors.Is(err, os.ErrNotExist)
	},
	"lookupIP":   lookupIP(func(net.IP) bool { return true }),
	"lookupIPV4": lookupIP(func(ip net.IP) bool { return ip.To4() != nil }),
	"lookupIPV6": lookupIP(func(ip net.IP) bool { return ip.To4() == nil }),
	"lookupSRV":  lookupSRV,
}

// seqMax limits seq, whose arguments may come from keys.
const seqMax = 1_000_000

func seq(first, last int) (numbers []int, err error) {
	if last < first {
		return nil, nil
	}
	if uint(last-first) >= seqMax {
		return nil, fmt.Errorf("a sequence must not have more than %d numbers", seqMax)
	}
	for i := range last - first + 1 {
		numbers = append(numbers, first+i)
	}
	return numbers, nil
}

func makeMap(pairs ...any) (map[string]any, error) {
	m := map[string]any{}
	for pair := range slices.Chunk(pairs, 2) {
		name, ok := pair[0].(string)
		if !ok || len(pair) < 2 {
			return nil, errors.New("expected pairs of a string and a value")
		}
		m[name] = pair[1]
	}
	return m, nil
}

// reverse reverses a list of strings or keys in place, and returns other values unchanged, as confd does.
func reverse(list any) any {
	switch list := list.(type) {
	case []string:
		slices.Reverse(list)
	case []entry:
		slices.Reverse(list)
	case []Pair:
		slices.Reverse(list)
	}
	return list
}

func byLength[T any](list []T, text func(T) string) []T {
	slices.SortStableFunc(list, func(a, b T) int { return len(text(a)) - len(text(b)) })
	return list
}

// Lookups sort their results, so that a shuffled response causes no reload. As in confd, a failure is an empty list.

func lookupIP(wanted func(net.IP) bool) func(string) []string {
	return func(host string) (addresses []string) {
		ips, _ := net.LookupIP(host)
		for _, ip := range ips {
			if wanted(ip) {
				addresses = append(addresses, ip.String())
			}
		}
		slices.Sort(addresses)
		return addresses
	}
}

func lookupSRV(service, protocol, name string) []*net.SRV {
	_, records, _ := net.LookupSRV(service, protocol, name)
	slices.SortFunc(records, func(a, b *net.SRV) int { return cmp.Compare(fmt.Sprint(*a), fmt.Sprint(*b)) })
	return records
}
