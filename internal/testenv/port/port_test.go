package port

import (
	"bufio"
	"os"
	"os/exec"
	"testing"
)

// TestFree_NeverReturnsAnAddressTwice requests addresses in several processes.
func TestFree_NeverReturnsAnAddressTwice(t *testing.T) {
	const processes, each = 4, 200
	if os.Getenv("TEST_FREE_PORTS") != "" {
		for range each {
			os.Stdout.WriteString(Free(t) + "\n")
		}
		os.Stdin.Read(make([]byte, 1)) // until all processes have theirs
		return
	}

	given := map[string]bool{}
	for range processes {
		one := exec.Command(os.Args[0], "-test.run=^TestFree_NeverReturnsAnAddressTwice$")
		one.Env = append(os.Environ(), "TEST_FREE_PORTS=yes")
		leave, err := one.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		responses, err := one.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := one.Start(); err != nil {
			t.Fatal(err)
		}
		defer one.Wait()
		defer leave.Close()
		lines := bufio.NewScanner(responses)
		for range each {
			if !lines.Scan() {
				t.Fatalf("after %d addresses: %v", len(given), lines.Err())
			}
			if given[lines.Text()] {
				t.Errorf("%s was returned twice", lines.Text())
			}
			given[lines.Text()] = true
		}
	}
}
