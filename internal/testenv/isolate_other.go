//go:build !unix

package testenv

func isolateProcess() {}
