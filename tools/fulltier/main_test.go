package main

import (
	"testing"
	"testing/fstest"
)

func TestArguments_SelectWhatDependsOnTheTier(t *testing.T) {
	module := fstest.MapFS{}
	for name, source := range map[string]string{
		"some/a_test.go":    "func TestQuick(){}; func TestFull(){ testenv.Full(t) }; func TestLong(){ testenv.Campaign(t) }",
		"some/b_test.go":    "func TestNested(){ t.Run(func(){ _ = testenv.ByTier(1, 2, 3) }) }",
		"shared/a_test.go":  "func TestMain(){}; func TestOne(){}; func TestTwo(){}",
		"shared/b_test.go":  "func helper(){ testenv.Full(t) }",
		"none/a_test.go":    "func TestNone(){ time.Duration(1) }",
		"module/a_test.go":  "func TestOther(){ testenv.Full(t) }",
		"module/go.mod":     "",
		"testdata/_test.go": "not Go",
	} {
		module[name] = &fstest.MapFile{Data: []byte("package p; " + source)}
	}
	got, err := arguments(module)
	if want := "-run=^(TestOne|TestTwo|TestFull|TestNested)$ ./shared ./some"; got != want || err != nil {
		t.Errorf("got %s (%v), want %s", got, err, want)
	}
}
