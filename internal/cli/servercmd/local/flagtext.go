package local

import "github.com/kvorum/kvorum/internal/system/shell"

// String returns the flags that are set, each after a space, for a command that is printed.
func (f *DataFlags) String() (text string) {
	if f.name != "" {
		text += " --name " + shell.Quote(f.name)
	}
	if f.dir != "" {
		text += " --data-dir " + shell.Quote(f.dir)
	}
	return text
}
