//go:build !unix

package folder

import "os"

func lock(*os.Root) (unlock func(), err error) { return func() {}, nil }
