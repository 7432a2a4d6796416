package services

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A supervisor reports whether it stops the proxy only after a command has exited. Otherwise it signals both at once.
type supervisor func(t *testing.T, command string) (isOrdered bool)

// systemd stops units in the reverse order of After=.
func systemd(t *testing.T, command string) bool {
	unit, err := os.ReadFile("../../deploy/systemd/kvorum-" + command + "@.service")
	cluster.Must(t, err)
	return regexp.MustCompile(`(?m)^After=(.* )?kvorum-proxy\.service( |$)`).Match(unit)
}

// kubelet runs the pod of the manual. It stops the init containers that keep running after all ordinary ones.
func kubelet(t *testing.T, _ string) bool {
	guide, err := os.ReadFile("../../docs/guides/proxy.md")
	cluster.Must(t, err)
	_, text, _ := strings.Cut(string(guide), "```yaml\n")
	text, _, _ = strings.Cut(text, "```")
	type container struct {
		Command       []string
		RestartPolicy string `yaml:"restartPolicy"`
	}
	var pod struct {
		Spec struct {
			InitContainers []container `yaml:"initContainers"`
		}
	}
	cluster.Must(t, yaml.Unmarshal([]byte(text), &pod))
	return slices.ContainsFunc(pod.Spec.InitContainers, func(c container) bool {
		return slices.Contains(c.Command, "proxy") && c.RestartPolicy == "Always"
	})
}

func TestSupervisors_StopTheProxyAfterItsClients(t *testing.T) {
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	for name, stopsProxyAfter := range map[string]supervisor{"systemd": systemd, "kubelet": kubelet} {
		t.Run(name, func(t *testing.T) {
			cluster.Virtual(t, cluster.Options{Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
				u, operator := c.User(), c.Members[0].User()
				u.Run("put /app/pool 1")
				clients := map[string]*cluster.Command{
					"sync":     u.Start("sync /app/ --report --machine=pod", t.TempDir()),
					"register": u.Start("register web 127.0.0.1:80 --id=pod"),
				}
				time.Sleep(3 * time.Second)
				listed := func() int {
					return strings.Count(operator.Run("get /kvorum/services/ --prefix --keys-only"), "pod")
				}
				if listed() == 0 {
					t.Fatal("the pod has not registered")
				}

				for command, client := range clients {
					if stopsProxyAfter(t, command) {
						client.Stop()
					}
				}
				c.Proxy.Stop()
				if n := listed(); n > 0 {
					t.Errorf("%d keys of the instance and the report remain", n)
				}
			})
		})
	}
}
