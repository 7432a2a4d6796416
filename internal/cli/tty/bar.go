package tty

import (
	"math"
	"os"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"
	"golang.org/x/term"
)

// A Bar shows the progress of a long command if standard error is a terminal.
// The zero value shows nothing.
type Bar struct {
	Shown *progressbar.ProgressBar
	end   int64
}

// NewBar returns a bar that is full at end. unit is the unit of its count; ""
// shows none.
func NewBar(cmd *cobra.Command, title string, end int64, unit string) Bar {
	file, ok := cmd.ErrOrStderr().(*os.File)
	if !ok || !term.IsTerminal(int(file.Fd())) {
		return Bar{}
	}
	options := []progressbar.Option{
		progressbar.OptionSetWriter(file),
		progressbar.OptionSetDescription(title),
		progressbar.OptionFullWidth(),
		progressbar.OptionThrottle(50 * time.Millisecond),
		progressbar.OptionSetPredictTime(true),
		progressbar.OptionClearOnFinish(),
	}
	if unit != "" {
		options = append(options, progressbar.OptionShowCount(), progressbar.OptionShowIts(), progressbar.OptionSetItsString(unit))
	}
	bar := Bar{progressbar.NewOptions64(end, options...), end}
	if end < 0 {
		bar.end = math.MaxInt64
	}
	return bar
}

// NewCounter returns a Bar for work whose size is not known. It shows nothing if the command's output would be mixed with it.
func NewCounter(cmd *cobra.Command, title, unit string) Bar {
	if file, ok := cmd.OutOrStdout().(*os.File); ok && term.IsTerminal(int(file.Fd())) {
		return Bar{}
	}
	return NewBar(cmd, title, -1, unit)
}

// Set moves the bar to n. Errors are ignored: a bar is not worth ending a
// command for.
func (b Bar) Set(n int64) {
	if b.Shown != nil {
		_ = b.Shown.Set64(min(n, b.end))
	}
}

// Finish removes the bar.
func (b Bar) Finish() {
	if b.Shown != nil {
		_ = b.Shown.Finish()
	}
}

// Progress shows the progress of a command with several steps, each with its own bar.
type Progress struct {
	cmd  *cobra.Command
	step string
	bar  Bar
}

// NewProgress returns a Progress for a command.
func NewProgress(cmd *cobra.Command) *Progress { return &Progress{cmd: cmd} }

// Set shows how much of a step is done.
func (p *Progress) Set(step string, done, total int64) {
	if step != p.step {
		p.Finish()
		p.step, p.bar = step, NewBar(p.cmd, step, total, "")
	}
	p.bar.Set(done)
}

// Finish removes the bar.
func (p *Progress) Finish() { p.bar.Finish() }
