package fileio

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
)

// ErrTooLarge is wrapped by the error for input that exceeds a limit.
var ErrTooLarge = errors.New("the input is too large")

// CheckSize returns an error if a size exceeds a limit, which is a number of whole MiB.
func CheckSize(size, limit int64) error {
	if size > limit {
		return fmt.Errorf("%w: the limit is %d MiB", ErrTooLarge, limit>>20)
	}
	return nil
}

// RegularSize returns the size of r if it is a regular file. Any other source may be endless, and can be read only once.
func RegularSize(r io.Reader) (size int64, isRegular bool) {
	if file, ok := r.(interface{ Stat() (fs.FileInfo, error) }); ok {
		if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
			return info.Size(), true
		}
	}
	return 0, false
}

// ReadAll is io.ReadAll with the limit of CheckSize. It rejects a large file without reading it, and reads at most one byte past the
// limit from any other source.
func ReadAll(r io.Reader, limit int64) ([]byte, error) {
	size, isRegular := RegularSize(r)
	if err := CheckSize(size, limit); err != nil {
		return nil, err
	}
	var data []byte
	var err error
	r = io.LimitReader(r, limit+1)
	if isRegular { // one allocation halves the peak memory
		buffer := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
		_, err = buffer.ReadFrom(r)
		data = buffer.Bytes()
	} else {
		data, err = io.ReadAll(r)
	}
	if err != nil {
		return nil, err
	}
	return data, CheckSize(int64(len(data)), limit)
}

// ReadFile is ReadAll for a named file.
func ReadFile(name string, limit int64) ([]byte, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	data, err := ReadAll(file, limit)
	if errors.Is(err, ErrTooLarge) {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return data, err
}
