package serve

import (
	"fmt"
	"io"
	"os"

	"gopkg.in/natefinch/lumberjack.v2"

	"github.com/kvorum/kvorum/config"
)

// outputs opens the destinations in --log-outputs. Under systemd the journal
// reads standard error.
func outputs(settings config.Log) (w io.Writer, closeAll func(), err error) {
	var all []io.Writer
	var files []io.Closer
	closeAll = func() {
		for _, f := range files {
			f.Close()
		}
	}
	for _, name := range settings.Outputs {
		switch name {
		case "default", "stderr", "systemd/journal":
			all = append(all, os.Stderr)
		case "stdout":
			all = append(all, os.Stdout)
		default:
			f, err := openLog(name, settings)
			if err != nil {
				closeAll()
				return nil, nil, fmt.Errorf("--log-outputs: %w", err)
			}
			all, files = append(all, f), append(files, f)
		}
	}
	switch len(all) {
	case 0:
		return os.Stderr, closeAll, nil
	case 1:
		return all[0], closeAll, nil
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
