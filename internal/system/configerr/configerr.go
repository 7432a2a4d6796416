// Package configerr classifies the errors in a server's settings. A check of the settings may run on another machine than the
// server, so it must know which errors depend on files, addresses or variables. An error does unless it is marked.
package configerr

import "errors"

type anywhere struct{ error }

func (e anywhere) Unwrap() error { return e.error }

// Anywhere marks an error that the settings cause on every machine. It returns nil for nil.
func Anywhere(err error) error {
	if err == nil {
		return nil
	}
	return anywhere{err}
}

// IsAnywhere reports whether Anywhere has marked an error.
func IsAnywhere(err error) bool { return errors.As(err, new(anywhere)) }

// Found are the results of a check of a server's settings.
type Found struct {
	Start   []error // each makes the start fail
	Backups error   // the server starts, but all its backups fail
}
