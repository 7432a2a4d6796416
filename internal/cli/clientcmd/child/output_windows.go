package child

import (
	"io"
	"os"
)

// ReaderExited reports whether an output is a pipe without a reader. Windows tells that only to a writer.
func ReaderExited(io.Writer) bool { return false }

// hasWriter returns false, because a pipe cannot be polled.
func hasWriter(*os.File) bool { return false }
