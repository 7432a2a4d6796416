package logging

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

func TestOutput_DropsAndCountsLinesWhileBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got strings.Builder
		unblocked := make(chan struct{})
		o := NewOutput(writerFunc(func(b []byte) (int, error) {
			<-unblocked
			return got.Write(b)
		}))
		began, before := time.Now(), DroppedLines()
		line := "{" + strings.Repeat(" ", 1021) + "}\n"
		kept := 1 + bufferBytes/len(line)
		for range kept + 7 {
			fmt.Fprint(o, line)
		}
		o.Flush()
		if took := time.Since(began); took > waitPerSecond+flushStallTimeout {
			t.Errorf("the process has waited for %v", took)
		}
		close(unblocked)
		o.Flush()
		rest, complete := strings.CutPrefix(got.String(), strings.Repeat(line, kept))
		if !complete || !strings.HasSuffix(rest, `"lines":7}`+"\n") || DroppedLines()-before != 7 {
			t.Errorf("%d lines are counted, and the output ends with %.200q", DroppedLines()-before, rest)
		}
	})
}

func TestOutput_FlushesToASlowReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lines := 0
		o := NewOutput(writerFunc(func(b []byte) (int, error) {
			time.Sleep(20 * time.Millisecond)
			lines++
			return len(b), nil
		}))
		began := time.Now()
		for range 300 {
			fmt.Fprintln(o, "line")
		}
		took := time.Since(began)
		o.Flush()
		if took > waitPerSecond || lines != 300 {
			t.Errorf("%d lines have delayed the process by %v", lines, took)
		}
	})
}

// The test does not call Flush, since a working destination has each line when Write returns.
func TestOutput_RecoversFromAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got strings.Builder
		space := 3
		o := NewOutput(writerFunc(func(b []byte) (int, error) {
			n, _ := got.Write(b[:min(len(b), space-got.Len())])
			if n < len(b) {
				return n, io.ErrShortWrite
			}
			return n, nil
		}))
		fmt.Fprintln(o, "first")
		fmt.Fprintln(o, "second")
		space = 1000
		fmt.Fprintln(o, "third")
		if !strings.HasPrefix(got.String(), "fir\n") || !strings.HasSuffix(got.String(), "lines=2\nthird\n") {
			t.Errorf("got %q", got.String())
		}
	})
}
