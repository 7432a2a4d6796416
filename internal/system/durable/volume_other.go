//go:build !linux

package durable

// VolumeOf returns the zero value on this system.
func VolumeOf(string) Volume { return Volume{} }
