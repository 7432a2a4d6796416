package queues

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/queue/worker"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/textfile"
)

// A line is a job in the input of enqueue --lines.
type line struct {
	number int64 // counts from 1
	text   []byte
}

// lineReader splits its input into groups of lines that fit into one request.
type lineReader struct {
	input  *bufio.Reader
	number int64 // of the last line that was read
}

// newLineReader waits for the first byte of the input.
func newLineReader(input io.Reader) *lineReader {
	const size = queue.JobBytesMax + len(textfile.ByteOrderMark+"\r\n")
	lines := bufio.NewReaderSize(input, size)
	// The decoder of byte order marks waits for three bytes, which would hold back a short first line.
	if first, _ := lines.Peek(1); len(first) > 0 && first[0] >= utf8.RuneSelf {
		lines = bufio.NewReaderSize(textfile.NewReader(lines), size)
	}
	return &lineReader{input: lines}
}

// next returns the lines that are not empty, and then perhaps an error, such as io.EOF. It waits for input only while it has no line,
// so that the jobs of a slow producer are not held back.
func (r *lineReader) next() (lines []line, _ error) {
	for size := 0; len(lines) < queue.BatchJobsMax && size <= queue.BatchBytesMax-queue.JobBytesMax; {
		if buffered, _ := r.input.Peek(r.input.Buffered()); len(lines) > 0 && bytes.IndexByte(buffered, '\n') < 0 {
			break
		}
		text, err := r.input.ReadSlice('\n')
		r.number++
		text = bytes.TrimPrefix(bytes.TrimRight(text, "\r\n"), []byte(textfile.ByteOrderMark)) // joined files have a mark each
		if cause := foreignSeparator(text); cause != "" {
			return nil, exit.BadArgsf("line %d contains %s", r.number, cause) // the earlier lines may be misread too
		}
		switch {
		case len(text) > queue.JobBytesMax || err == bufio.ErrBufferFull:
			return lines, exit.BadArgsf("line %d is longer than a job may be, %d bytes", r.number, queue.JobBytesMax)
		case err != nil && err != io.EOF:
			return lines, fmt.Errorf("read line %d: %w", r.number, err)
		case len(text) > 0:
			lines, size = append(lines, line{r.number, bytes.Clone(text)}), size+len(text)
		}
		if err != nil {
			return lines, err
		}
	}
	return lines, nil
}

// foreignSeparator returns the sign that a line is not a single job, and its remedy, or "".
func foreignSeparator(text []byte) string {
	switch {
	case bytes.Contains(text, []byte{0}):
		return `a NUL byte: convert UTF-16 with iconv, or replace NUL separators with tr '\0' '\n'`
	case bytes.Contains(text, []byte("\r")):
		return `a carriage return: convert such line endings with tr '\r' '\n'`
	case bytes.Contains(text, []byte(textfile.ByteOrderMark)):
		return "a byte order mark: end each file with a line break before you join them"
	}
	return ""
}

// key returns the deduplication ID of a line. It depends on the text, so that another input with the same --id loses no job, and on
// the number, so that equal lines remain separate jobs. The digest covers the whole --id, which is shortened to leave room for it.
func (l line) key(id []byte) []byte {
	digest := sha256.Sum256(fmt.Appendf(nil, "%d:%s%s", len(id), id, l.text))
	return fmt.Appendf(nil, "%s-%d-%x", id[:min(len(id), 200)], l.number, digest[:8])
}

// interruptDelay is how long a last line without a line ending waits for a signal. Ctrl-C also ends the program that writes the input,
// perhaps in the middle of a line, and the end of the input may arrive before the signal.
const interruptDelay = 250 * time.Millisecond

// A lineProducer adds each line of standard input as a job.
type lineProducer struct {
	app      *cli.App
	cmd      *cobra.Command
	session  *cli.Session
	queue    string
	template *queuepb.Job // its key is the --id, if any

	enqueued int64
	skipped  int // the duplicates among them
}

func (p *lineProducer) run(ctx context.Context) error {
	type group struct {
		lines []line
		err   error
	}
	groups := make(chan group)
	go func() { // a read cannot be interrupted, so this goroutine may end with the process
		for r, err := newLineReader(p.cmd.InOrStdin()), error(nil); err == nil; {
			var lines []line
			lines, err = r.next()
			select {
			case groups <- group{lines, err}:
			case <-ctx.Done():
				return
			}
		}
	}()

	defer p.reportSkipped()
	bar := tty.NewCounter(p.cmd, "Enqueuing", "jobs")
	defer bar.Finish()
	for {
		var g group
		select {
		case g = <-groups:
		case <-ctx.Done():
			return p.explain(ctx.Err(), "")
		}
		isUnterminated := g.err == io.EOF && len(g.lines) > 0
		if isUnterminated && !pause.For(ctx, interruptDelay) {
			return p.explain(ctx.Err(), "")
		}
		if err := p.send(ctx, g.lines); err != nil {
			return err
		}
		bar.Set(p.enqueued)
		switch {
		case g.err == io.EOF && p.enqueued == 0: // most likely the output of a command that has failed
			return exit.BadArgsf("standard input has no job")
		case g.err == io.EOF:
			return nil
		case g.err != nil:
			return p.explain(g.err, "")
		}
	}
}

// send adds lines, and prints the numbers of their jobs. It returns the first failure.
func (p *lineProducer) send(ctx context.Context, lines []line) error {
	jobs := make([]*queuepb.Job, len(lines))
	for i, l := range lines {
		jobs[i] = proto.CloneOf(p.template)
		jobs[i].Body = l.text
		if len(jobs[i].Key) > 0 {
			jobs[i].Key = l.key(p.template.Key)
		}
		if err := queue.CheckJob(jobs[i]); err != nil {
			return p.explain(fmt.Errorf("line %d: %w", l.number, err), "")
		}
	}
	var failure error
	var consequence string
	options := worker.BatchOptions{Limit: p.session.Timeout, StopAtRefusal: true}
	for i, o := range worker.EnqueueAll(ctx, p.session.Conn, p.queue, jobs, options) {
		if o.Uncertain {
			consequence = fmt.Sprintf(" The lines after those, up to line %d, may have been added too.", lines[i].number)
		}
		if o.Err != nil && failure == nil {
			failure = fmt.Errorf("line %d: %w", lines[i].number, o.Err)
		} else if o.Err == nil {
			p.enqueued++
			if o.Duplicate {
				p.skipped++
			}
			if err := p.app.Print(p.cmd, printAdded(o.Added)); err != nil {
				return err
			}
		}
	}
	if failure != nil {
		return p.explain(failure, consequence)
	}
	return nil
}

func (p *lineProducer) reportSkipped() {
	if p.skipped > 0 {
		p.cmd.PrintErrf("Skipped %s that an earlier run with this --id has added.\n", printer.Plural(p.skipped, "line", "lines"))
	}
}

// explain adds to an error what the command has changed.
func (p *lineProducer) explain(err error, consequence string) error {
	if p.enqueued == 0 && consequence == "" {
		return err
	}
	hint := fmt.Sprintf("%s enqueued, and standard output has the numbers.%s", printer.Plural(int(p.enqueued), "job is", "jobs are"), consequence)
	if len(p.template.Key) > 0 {
		hint += "\nFor 10 minutes, the same command with the same input adds only the others."
	}
	if failure, ok := errors.AsType[*exit.Failure](err); ok {
		return &exit.Failure{Code: failure.Code, Err: failure.Err, Hint: hint}
	}
	return &exit.Failure{Code: exit.Error, Err: err, Hint: hint}
}
