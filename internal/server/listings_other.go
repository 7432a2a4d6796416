//go:build !linux

package server

import "errors"

// listings reports when a directory is listed. Only Linux supports that.
type listings struct{}

func watchListings(string) (*listings, error) { return nil, errors.ErrUnsupported }

func (*listings) occurred() bool { return false }
func (*listings) close()         {}
