//go:build !linux

package archive

func checkMounted(string) error { return nil }
