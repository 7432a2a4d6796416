package printer

import (
	"fmt"
	"strings"

	"github.com/kvorum/kvorum/internal/base/shell"
	"github.com/kvorum/kvorum/internal/client/folder"
)

// ShellWord quotes a key for a command that is printed to be pasted. Ordinary keys get double quotes, which scripts
// that parse the output expect.
func ShellWord(key string) string {
	if folder.PrintableLine(key) != key { // control characters must not reach the terminal
		var out strings.Builder
		for _, c := range []byte(key) {
			if c < ' ' || c > '~' || c == '\'' || c == '\\' {
				fmt.Fprintf(&out, `\%03o`, c)
			} else {
				out.WriteByte(c)
			}
		}
		return "$'" + out.String() + "'"
	}
	if strings.ContainsAny(key, "\"$`\\!") {
		return shell.Quote(key)
	}
	return `"` + key + `"`
}
