// Clients builds only the packages of the clients for Python, Node and Java, which takes seconds. The jar needs a JDK.
//
//	go run -C tools ./clients -out ../dist
package main

import (
	"flag"
	"fmt"
	"os"

	"github.com/kvorum/kvorum/tools/internal/clientpkg"
)

func main() {
	out := flag.String("out", "../dist", "folder for the packages")
	flag.Parse()
	if err := clientpkg.Write("..", *out, ""); err != nil {
		fmt.Fprintln(os.Stderr, "clients:", err)
		os.Exit(1)
	}
}
