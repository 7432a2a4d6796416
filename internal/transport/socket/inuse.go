package socket

import "fmt"

// InUseError reports that another socket listens at an address.
type InUseError struct {
	Address string
	Holder  string // such as " by pid 7 (etcd)"; empty if it is unknown
	Err     error
}

func (e *InUseError) Error() string {
	return fmt.Sprintf("%s is in use%s: %v", e.Address, e.Holder, e.Err)
}

func (e *InUseError) Unwrap() error { return e.Err }
