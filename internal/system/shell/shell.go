// Package shell formats the arguments of commands that are printed for an operator to paste, and selects what runs the
// commands that an operator has configured.
package shell

import "strings"

// Quote returns a word as a POSIX shell needs it. Words without special characters are returned unchanged.
func Quote(word string) string {
	special := func(r rune) bool {
		return !(('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z') || ('0' <= r && r <= '9') ||
			strings.ContainsRune("_-+=.,:/@%", r))
	}
	if word != "" && !strings.ContainsFunc(word, special) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
