//go:build process

package clients

import (
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A journal is the standard output of all examples. It stands for a resource outside the store, which no fence protects.
// Each step of a job appends a line "greeter-NAME:TOKEN LETTER".
type journal struct {
	t    *testing.T
	file *os.File

	offset int64 // of the first line that is not in parsed
	parsed map[string][]int
}

func newJournal(t *testing.T) *journal {
	file, err := os.OpenFile(filepath.Join(t.TempDir(), "journal"), os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	return &journal{t: t, file: file, parsed: map[string][]int{}}
}

// takeOver records that the test holds the lock or the job of a name, so that any later step violates exclusion.
func (j *journal) takeOver(name string) {
	if _, err := fmt.Fprintf(j.file, "greeter-%s:%d -\n", name, math.MaxInt); err != nil {
		j.t.Error(err)
	}
}

// tokens returns the token of each step, by name.
func (j *journal) tokens() map[string][]int {
	text, err := io.ReadAll(io.NewSectionReader(j.file, j.offset, math.MaxInt32))
	if err != nil {
		j.t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if !strings.HasSuffix(line, "\n") {
			break
		}
		j.offset += int64(len(line))
		fence, _, _ := strings.Cut(line, " ")
		name, number, _ := strings.Cut(strings.TrimPrefix(fence, "greeter-"), ":")
		token, err := strconv.Atoi(number)
		if err != nil {
			j.t.Fatalf("the journal has the line %q", line)
		}
		j.parsed[name] = append(j.parsed[name], token)
	}
	return maps.Clone(j.parsed)
}

// holders returns the tokens under which a name was worked on, in the order of the work.
func (j *journal) holders(name string) []int { return slices.Compact(slices.Clone(j.tokens()[name])) }
