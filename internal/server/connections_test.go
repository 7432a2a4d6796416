package server

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
)

func TestShareFiles(t *testing.T) {
	for limit, want := range map[int][2]int{
		0:       {75, 75},
		1024:    {256, 618},
		20_000:  {1000, 18_850},
		1 << 30: {1000, 1<<30 - 1150},
	} {
		if table, connections := shareFiles(limit); table != want[0] || connections != want[1] {
			t.Errorf("of %d files the table gets %d and connections %d, want %v", limit, table, connections, want)
		}
	}
}

func TestRejectionLog(t *testing.T) {
	var out bytes.Buffer
	reject := rejectionLog(slog.New(slog.NewTextHandler(&out, nil)), "rejected")
	reject(&net.TCPAddr{}, io.EOF)
	if out.Len() > 0 {
		t.Errorf("a check of the port is logged: %s", &out)
	}
	const rejected = 10_000
	for range rejected {
		reject(&net.TCPAddr{}, errors.New("why"))
	}
	if lines := strings.Count(out.String(), "\n"); lines == 0 || lines > rejected/10 {
		t.Errorf("%d rejections made %d lines", rejected, lines)
	}
}
