package rpc

import (
	"strings"
	"testing"

	"golang.org/x/net/http2/hpack"
)

func TestHead_IgnoresOnlyAnOrderWithoutMeaning(t *testing.T) {
	const pseudo, grpc = ":method=POST :scheme=http :authority=a ", " content-type=application/grpc"
	fieldsOf := func(text string) (fields []hpack.HeaderField) {
		for field := range strings.FieldsSeq(text) {
			name, value, _ := strings.Cut(field, "=")
			fields = append(fields, hpack.HeaderField{Name: name, Value: value})
		}
		return fields
	}
	for _, c := range []struct {
		first, second string
		want          bool
	}{
		{pseudo + "a=1 token=2" + grpc, pseudo + "token=2 a=1" + grpc, true},
		{pseudo + "a=1 token=2" + grpc, pseudo + "token=1 a=2" + grpc, false},
		{pseudo + "a=1 token=2" + grpc, pseudo + "a=1 a=1" + grpc, false},
		{pseudo + "a=1 token=2" + grpc, pseudo + "a=1" + grpc, false},
		{pseudo + "token=1 token=2" + grpc, pseudo + "token=1 token=2" + grpc, true},
		{pseudo + "token=1 token=2" + grpc, pseudo + "token=2 token=1" + grpc, false}, // the first value counts
		{pseudo + "a=1 a=1" + grpc, pseudo + "a=1 token=2" + grpc, false},
		{pseudo + "a=1" + grpc, ":method=POST :scheme=http a=1 :authority=a" + grpc, false}, // it is malformed
		{":method=POST :scheme=http a=1 :authority=a" + grpc, pseudo + "a=1" + grpc, false},
	} {
		if got := readHead(fieldsOf(c.first)).equals(fieldsOf(c.second)); got != c.want {
			t.Errorf("%s equals %s: %v", c.first, c.second, got)
		}
	}
}
