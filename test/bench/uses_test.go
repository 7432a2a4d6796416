package main

import (
	"slices"
	"testing"
)

func TestParseUses(t *testing.T) {
	for text, want := range map[string][]use{
		"lock:7,contend": {{"lock", 7}, {"contend", 10}, {"contend", 150}},
		"job":            {{"job", 1}, {"job", 32}, {"job", 300}},
		"locks":          nil,
		"lock:0":         nil,
		"lock:":          nil,
	} {
		got, err := parseUses(text)
		if !slices.Equal(got, want) || (err == nil) != (want != nil) {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

func FuzzParseUses(f *testing.F) {
	f.Add("put:3,get")
	f.Fuzz(func(t *testing.T, text string) {
		uses, _ := parseUses(text)
		for _, u := range uses {
			if u.users < 1 || !slices.Contains(operations, u.operation) {
				t.Errorf("%q yields %v", text, u)
			}
		}
	})
}
