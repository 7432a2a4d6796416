package serve

import (
	"fmt"
	"io"
	"os"

	"gopkg.in/natefinch/lumberjack.v2"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
)

// outputs opens the destinations in --log-outputs. Under systemd the journal
// reads standard error. Each has its own buffer, so that one that blocks or fails does not affect the others.
func outputs(settings config.Log) (w io.Writer, closeAll func(), err error) {
	var all []io.Writer
	var closers []func()
	closeAll = func() {
		for _, closeOne := range closers {
			closeOne()
		}
	}
	add := func(o *logging.Output) { all, closers = append(all, o), append(closers, o.Flush) }
	for _, name := range settings.Outputs {
		switch {
		case name == "stdout":
			add(logging.NewOutput(os.Stdout))
		case logging.IsStream(name):
			add(logging.Stderr)
		default:
			f, err := openLog(name, settings)
			if err != nil {
				closeAll()
				return nil, nil, fmt.Errorf("--log-outputs: %w", err)
			}
			add(logging.NewOutput(f))
			closers = append(closers, func() { go f.Close() }) // Close may wait for a blocked write
		}
	}
	if len(all) == 0 {
		add(logging.Stderr)
	}
	return io.MultiWriter(all...), closeAll, nil
}

// openLog opens a file for appending. With --enable-log-rotation it is rotated, unless it is a device, a pipe or a
// symbolic link such as /dev/stderr, which must not be renamed.
func openLog(name string, settings config.Log) (io.WriteCloser, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	if info, err := os.Lstat(name); !settings.Rotate || err != nil || !info.Mode().IsRegular() {
		return f, nil
	}
	r := settings.Rotation
	return &lumberjack.Logger{
		Filename: name, MaxSize: r.MaxMegabytes, MaxAge: r.MaxAgeDays, MaxBackups: r.MaxBackups,
		LocalTime: r.LocalTime, Compress: r.Compress,
	}, f.Close()
}
