//go:build unix

package child

import (
	"io"
	"os"
	"sync"
	"time"
)

// streams provides the standard streams of a command as files, which can be sent to a guard process.
type streams struct {
	files []*os.File // input, output and errors

	lent, kept []*os.File // opened here: for the command, and the other ends of its pipes
	copies     []func()
	copying    sync.WaitGroup
}

func openStreams(c Command) (*streams, error) {
	s := &streams{}
	err := s.addInput(c.Stdin)
	if err == nil {
		err = s.addOutput(c.Stdout)
	}
	if err == nil && c.Stderr == c.Stdout {
		s.files = append(s.files, s.files[1])
	} else if err == nil {
		err = s.addOutput(c.Stderr)
	}
	if err != nil {
		s.close()
	}
	return s, err
}

func (s *streams) addInput(from io.Reader) error {
	if direct, err := s.addDirect(from); direct {
		return err
	}
	r, w, err := os.Pipe()
	if err == nil {
		s.addPipe(r, w, func() { _, _ = io.Copy(w, from) }) // the command need not read its input
	}
	return err
}

func (s *streams) addOutput(to io.Writer) error {
	if direct, err := s.addDirect(to); direct {
		return err
	}
	r, w, err := os.Pipe()
	if err == nil {
		s.addPipe(w, r, func() { _, _ = io.Copy(to, r) }) // the command notices a failure as a closed pipe
	}
	return err
}

// addDirect adds a stream if it needs no pipe, because it is a file or nil.
func (s *streams) addDirect(stream any) (direct bool, err error) {
	f, direct := stream.(*os.File)
	if stream == nil {
		f, err = os.OpenFile(os.DevNull, os.O_RDWR, 0)
		s.lent, direct = append(s.lent, f), true
	}
	if direct {
		s.files = append(s.files, f)
	}
	return direct, err
}

func (s *streams) addPipe(lent, kept *os.File, transfer func()) {
	s.files, s.lent, s.kept = append(s.files, lent), append(s.lent, lent), append(s.kept, kept)
	s.copies = append(s.copies, func() { transfer(); kept.Close() })
}

// start begins to serve the pipes, once the command has its files.
func (s *streams) start() {
	closeAll(s.lent)
	for _, transfer := range s.copies {
		s.copying.Go(transfer)
	}
}

// finish serves the pipes until they are closed, or for pipeTimeout.
func (s *streams) finish() {
	defer time.AfterFunc(pipeTimeout, s.close).Stop()
	s.copying.Wait()
}

func (s *streams) close() {
	closeAll(s.lent)
	closeAll(s.kept)
}

func closeAll(files []*os.File) {
	for _, f := range files {
		f.Close()
	}
}
