package main

import (
	"strings"
	"testing"
	"testing/fstest"
)

func moduleOf(files map[string]string) fstest.MapFS {
	module := fstest.MapFS{}
	for name, source := range files {
		module[name] = &fstest.MapFile{Data: []byte("package p; " + source)}
	}
	return module
}

func TestArguments_SelectWhatDependsOnTheTier(t *testing.T) {
	module := moduleOf(map[string]string{
		"direct/a_test.go":   "func TestQuick(){}; func TestFull(){ testenv.Full(t) }; func TestLong(){ testenv.Campaign(t) }",
		"direct/b_test.go":   "func TestNested(){ t.Run(func(){ _ = testenv.ByTier[int](1, 2, 3) }) }",
		"helper/a_test.go":   "func TestOther(){ other() }; func TestHelper(){ outer() }; func outer(){ inner() }; func other(){}",
		"helper/b_test.go":   "func inner(){ testenv.Full(t) }",
		"main/a_test.go":     "func TestMain(){ setUp() }; func setUp(){ testenv.Duration() }; func TestOne(){}; func TestTwo(){}",
		"method/a_test.go":   "type a struct{ b *b[int] }; func (*b[T]) m(){ testenv.Full(t) }; func TestMethod(){ _ = a{} }; func TestNot(){}",
		"variable/a_test.go": "var (seed = 1; runs = testenv.ByTier(1, 2, 3)); func TestSeed(){ f(seed) }; func TestRuns(){ f(runs) }",
		"none/a_test.go":     "func TestNone(){ time.Duration(1) }",
		"module/a_test.go":   "func TestModule(){ testenv.Full(t) }",
		"module/go.mod":      "",
		"testdata/_test.go":  "not Go",
	})
	const want = " -run=^(TestFull|TestNested|TestHelper|TestOne|TestTwo|TestMethod|TestRuns)$ ./direct ./helper ./main ./method ./variable"
	if got, err := arguments(module, busy); got != "-tags=process "+groupFlags[busy]+want || err != nil {
		t.Errorf("got %s (%v), want %s", got, err, want)
	}
}

func TestArguments_PutEachPackageIntoOneGroup(t *testing.T) {
	const full = "func TestFull(){ testenv.Full(t) }"
	module := moduleOf(map[string]string{
		"api/a_test.go": full, "test/crash/a_test.go": full, "test/releases/a_test.go": full, "test/sim/a_test.go": full,
	})
	for group, want := range map[string]string{busy: "./test/crash ./api", waiting: "./test/releases", computing: "./test/sim"} {
		if got, err := arguments(module, group); !strings.HasSuffix(got, "$ "+want) || err != nil {
			t.Errorf("%s: got %s (%v), want %s", group, got, err, want)
		}
	}
	if got, err := arguments(moduleOf(nil), busy); err == nil {
		t.Errorf("a group without tests has the arguments %s", got)
	}
}
