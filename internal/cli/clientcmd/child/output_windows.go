package child

import "io"

// ReaderExited reports whether an output is a pipe without a reader. Windows tells that only to a writer.
func ReaderExited(io.Writer) bool { return false }
