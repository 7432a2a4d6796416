//go:build process

package reference

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// hostFindings are the findings of doctor that describe the machine on which the test runs.
var hostFindings = []string{
	"disk-slow", "disk-almost-full", "inodes-almost-used", "swapping", "clock-skew", "client-clock-skew",
	"election-timeout-short", "data-in-memory", "data-in-container", "data-on-fuse", "data-on-network",
}

// checkDoctor requires a healthy cluster with nothing to do.
func (d *deployment) checkDoctor() {
	d.operator.retry("kvorum doctor", func(context.Context) error {
		out, err := d.operator.try("doctor -w json") // a finding about the host also sets the exit code
		var diagnosis struct {
			Status   struct{ ID string }
			Findings []struct{ ID string }
		}
		if json.Unmarshal([]byte(out), &diagnosis) != nil {
			return fmt.Errorf("the output is not JSON: %q, %v", out, err)
		}
		content := diagnosis.Status.ID == "healthy"
		for _, finding := range diagnosis.Findings {
			// Members report refused renewals for two minutes, and the outages of this test cause some.
			content = content && (slices.Contains(hostFindings, finding.ID) || finding.ID == "renewals-refused")
		}
		if !content {
			return fmt.Errorf("it reports %s", out)
		}
		return nil
	})
}

var restorableRevision = regexp.MustCompile(`can be restored is of .*, revision (\d+)`)

// awaitBackup waits until the backups contain all writes so far.
func (d *deployment) awaitBackup() {
	revision := d.root.get(d.store, "any").Header.Revision
	d.operator.retry("save the last write", func(context.Context) error {
		list := d.operator.run("backup list %s", d.backups())
		if match := restorableRevision.FindStringSubmatch(list); match != nil {
			saved, err := strconv.ParseInt(match[1], 10, 64)
			if err != nil || saved >= revision {
				return err
			}
		}
		return fmt.Errorf("revision %d is missing:\n%s", revision, list)
	})
}

// checkBackups kills all members, restores one from the backups, and compares what each team can read.
func (d *deployment) checkBackups() {
	var before []map[string]string
	for _, team := range d.teams {
		d.session(team.name).run("put %slast-write done", team.prefix())
		before = append(before, d.permanentKeys(team))
	}
	d.awaitBackup()
	for _, m := range d.members {
		m.process.Kill()
	}

	first := d.members[0]
	d.operator.run("backup verify --all %s", d.backups())
	d.operator.run("restore %s --data-dir %s", d.backups(), first.dataDir)
	d.start(&first.server)
	for i, team := range d.teams {
		if after := d.permanentKeys(team); !maps.Equal(after, before[i]) {
			d.t.Errorf("the restored keys of %s are %v, want %v", team.name, after, before[i])
		}
	}
}

// permanentKeys logs in as a team, and returns those of its keys that have no lease.
func (d *deployment) permanentKeys(team *team) map[string]string {
	s, keys := d.session(team.name), map[string]string{}
	for _, kv := range s.get(s.connect(), team.prefix(), clientv3.WithPrefix()).Kvs {
		if kv.Lease == 0 {
			keys[string(kv.Key)] = string(kv.Value)
		}
	}
	return keys
}
