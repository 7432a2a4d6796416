// Package exit defines the exit codes of the commands, and the error that carries an exit code and a hint.
package exit

import (
	"errors"
	"fmt"
)

// A Code is an exit code. Those up to IO and BadArgs are etcdctl's; the
// others are additions.
type Code int

const (
	OK            Code = 0
	Error         Code = 1
	BadConnection Code = 2
	InvalidInput  Code = 3 // malformed standard input
	BadFeature    Code = 4 // unsupported value of a flag
	Interrupted   Code = 5
	Unhealthy     Code = 5 // the same code, as in etcdctl
	IO            Code = 6
	NotFound      Code = 7 // get --must-exist, lease keep-alive --once, ls, rm, auth can
	Differs       Code = 8 // apply --dry-run --exit-code
	Permission    Code = 10
	Signal        Code = 130 // what shells report for a process that SIGINT terminated
	Usage         Code = 256 // unknown command or flag: 128, or 1 as etcdctl and etcdutl
	BadArgs       Code = 128
)

// Help describes the exit codes to users.
const Help = `0    success
1    the server rejected the request, or another error
2    no endpoint can be reached
3    invalid input (txn)
4    unsupported value of a flag
5    interrupted, or the cluster is not healthy (status --exit-code)
6    input or output failed
7    not found: a key (get --must-exist), lease (lease keep-alive --once), directory or user
8    there is a difference (apply --dry-run --exit-code)
10   permission denied
128  invalid arguments`

// A Failure is an error with an exit code and, if there is a remedy, a hint.
type Failure struct {
	Code    Code
	Etcdctl Code  // the exit code of etcdctl, if it does not follow from Code
	Err     error // nil: already printed
	Hint    string
	Grants  []string // after a denied request: how to grant each missing permission
}

func (f *Failure) Error() string {
	if f.Err == nil {
		return "failed"
	}
	return f.Err.Error()
}

func (f *Failure) Unwrap() error { return f.Err }

// BadArgsf returns a failure with the code BadArgs.
func BadArgsf(format string, args ...any) error {
	return &Failure{Code: BadArgs, Err: fmt.Errorf(format, args...)}
}

// BadFeaturef returns a failure with the code BadFeature.
func BadFeaturef(format string, args ...any) error {
	return &Failure{Code: BadFeature, Err: fmt.Errorf(format, args...)}
}

// InvalidInputf returns a failure with the code InvalidInput.
func InvalidInputf(format string, args ...any) error {
	return &Failure{Code: InvalidInput, Err: fmt.Errorf(format, args...)}
}

// Printed returns err without its text, which was printed before.
func Printed(err error) error {
	var f *Failure
	if errors.As(err, &f) {
		return &Failure{Code: f.Code, Etcdctl: f.Etcdctl, Hint: f.Hint, Grants: f.Grants}
	}
	return err
}

// IsFailure reports whether err is or wraps a Failure.
func IsFailure(err error) bool {
	var f *Failure
	return errors.As(err, &f)
}

// ByInterrupt returns the result of a command that runs until it is interrupted.
func ByInterrupt() error { return &Failure{Code: Interrupted, Etcdctl: Signal} }
