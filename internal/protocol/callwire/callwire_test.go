package callwire_test

import (
	"bytes"
	"fmt"
	"math"
	"reflect"
	"testing"

	"github.com/kvorum/kvorum/internal/protocol/callwire"
)

func TestRecord_HasAFixedEncoding(t *testing.T) {
	r := callwire.Record{Kind: callwire.Call, Call: 300, Value: 2, Timeout: 5, Text: []byte("id"), Body: []byte("put")}
	const want = "\x02\xac\x02\x02\x05\x02id\x03put"
	if got := r.Append(nil); string(got) != want {
		t.Fatalf("got %q, want %q", got, want)
	}
	if got, rest, err := callwire.Next([]byte(want + "more")); err != nil || !reflect.DeepEqual(got, r) || string(rest) != "more" {
		t.Errorf("got %+v, %q, %v", got, rest, err)
	}
	for n := range len(want) {
		if _, _, err := callwire.Next([]byte(want[:n])); err == nil {
			t.Errorf("the first %d bytes were accepted", n)
		}
	}
}

func TestNext_RejectsRecordsBeyondTheLimits(t *testing.T) {
	for name, r := range map[string]callwire.Record{
		"kind":           {Kind: callwire.Refuse + 1},
		"defined entry":  {Kind: callwire.Define, Value: callwire.MethodsMax},
		"method":         {Kind: callwire.Define, Text: []byte("/"), Body: make([]byte, callwire.MethodBytesMax)},
		"entry of call":  {Kind: callwire.Call, Value: callwire.MethodsMax},
		"request":        {Kind: callwire.Call, Body: make([]byte, callwire.RequestBytesMax+1)},
		"request ID":     {Kind: callwire.Call, Text: make([]byte, callwire.CallTextBytesMax+1)},
		"negative delay": {Kind: callwire.Call, Timeout: -1},
	} {
		if _, _, err := callwire.Next(r.Append(nil)); err == nil {
			t.Errorf("%s: the record was accepted", name)
		}
	}
	two := callwire.AppendField(callwire.AppendField(nil, "a", "b"), "c", "d")
	if callwire.Fields(two, 2, func(_, _ string) {}) != nil || callwire.Fields(two, 1, func(_, _ string) {}) == nil {
		t.Error("the limit of fields is not exact")
	}
}

func TestTable_AgreesWithItsDefinitions(t *testing.T) {
	var table callwire.Table
	var server [callwire.MethodsMax]string
	definitions := 0
	for i := range 6 * callwire.MethodsMax {
		m := callwire.Method{Path: fmt.Sprint(i / 2 % (callwire.MethodsMax + 1))} // each twice, and one more than fit
		message, index := table.Index(nil, m)
		if r, _, err := callwire.Next(message); err == nil {
			server[r.Value] = string(r.Text)
			definitions++
		}
		if server[index] != m.Path {
			t.Fatalf("entry %d is %q, want %q", index, server[index], m.Path)
		}
	}
	if want := 3 * callwire.MethodsMax; definitions != want {
		t.Errorf("%d definitions, want %d", definitions, want)
	}
}

func FuzzNext(f *testing.F) {
	f.Add((&callwire.Record{Kind: callwire.Define, Text: []byte("/a/b"), Body: callwire.AppendField(nil, "a", "b")}).Append(nil))
	f.Add((&callwire.Record{Kind: callwire.Call, Call: math.MaxUint32, Timeout: math.MaxInt64, Body: []byte("x")}).Append(nil))
	f.Fuzz(func(t *testing.T, message []byte) {
		r, rest, err := callwire.Next(message)
		if err != nil {
			return
		}
		if len(rest) >= len(message) || !bytes.HasSuffix(message, rest) {
			t.Fatalf("%q is not the rest of the message", rest)
		}
		encoded := r.Append(nil)
		again, rest, err := callwire.Next(encoded)
		if err != nil || len(rest) > 0 || !reflect.DeepEqual(again, r) || len(encoded) > callwire.OverheadMax+len(r.Text)+len(r.Body) {
			t.Fatalf("%+v became %+v, %q, %v", r, again, rest, err)
		}
		var fields []byte
		_ = callwire.Fields(r.Body, callwire.HeadersMax, func(name, value string) { fields = callwire.AppendField(fields, name, value) })
		if len(fields) > len(r.Body) {
			t.Fatalf("%q has the fields %q", r.Body, fields)
		}
	})
}
