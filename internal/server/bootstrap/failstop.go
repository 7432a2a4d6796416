package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// Remedy adds to the error of a member that has stopped what the operator has to do. If the data directory is
// proved to be unusable, that is recorded in it: a restart would lose the evidence, and the member would serve or
// vote again. Other errors are returned unchanged.
func (d *DataDir) Remedy(s *config.Server, stopped error) error {
	var a *member.AccidentError
	if !errors.As(stopped, &a) {
		return stopped
	}
	rejoin := rejoinAdvice(d.Path, a.PeerURLs)
	keep := fmt.Sprintf(". To continue with the data of this member instead, stop the others and run `%s`",
		d.RecoverCommand())
	if s.Witness {
		keep = ""
	}
	switch a.Accident {
	case member.Cloned:
		return d.recordStop(fmt.Errorf("%w: to make it an additional member, give it its own name and addresses, %s",
			a, rejoin))
	case member.SecondCluster:
		return d.recordStop(fmt.Errorf("%w: to return to the original cluster, %s", a, rejoin))
	case member.Dropped:
		return fmt.Errorf("%w: to join that cluster, %s. To keep the data of this member instead, stop that "+
			"one first", a, rejoin)
	case member.Outvoted:
		return fmt.Errorf("%w: if their data is correct, %s%s", a, rejoin, keep)
	case member.Ahead: // never automatic: this member may have the only copy of acknowledged writes
		return d.recordStop(fmt.Errorf("%w: to discard those changes, %s%s", a, rejoin, keep))
	}
	var requestErr error
	rejoin = "to rejoin it as a new member, " + rejoin
	if s.InitialClusterState == "auto" {
		_, requestErr = d.requestRejoin(s.Join, "")
		rejoin = "when it is started again, it joins as a new member"
	}
	return errors.Join(d.recordStop(fmt.Errorf("%w: %s. If %s", a, rejoin, quorumAdvice(d.Path))), requestErr)
}

// RemedyDamage adds the remedy to the error of a member that cannot start because its log is damaged. With
// --initial-cluster-state=auto it requests the rejoin itself, unless the log is that of another member, which is
// probably due to a wrong setting. Other errors are returned unchanged.
func (d *DataDir) RemedyDamage(s *config.Server, opened error) error {
	foreign := errors.As(opened, new(*wal.IdentityError))
	if !replica.LogDamaged(opened) || (foreign && !d.Identity.Started) {
		return opened
	}
	peerURLs := []string{"PEER-URL"}
	var known interface{ RejoinURLs() []string }
	if errors.As(opened, &known) && len(known.RejoinURLs()) > 0 {
		peerURLs = known.RejoinURLs()
	}
	remedy := "In a cluster, add it again as a new member: " + rejoinAdvice(d.Path, peerURLs) +
		". If it is the only member, restore a backup"
	if foreign {
		remedy = "If --wal-dir or --data-dir was changed, undo that. " + remedy
	}
	var requestErr error
	if s.InitialClusterState == "auto" && d.Identity.Started && !foreign {
		if _, requestErr = d.requestRejoin(s.Join, ""); requestErr == nil {
			remedy = "When this member is started again, it joins as a new one, and keeps its data aside. If you " +
				"correct the files instead, delete " + filepath.Join(d.Path, rejoinName)
		}
	}
	if d.Identity.Started && !s.Witness {
		remedy += ". To save what can be read, run: " + d.RecoverCommand() + " --data-dir NEW-DIRECTORY"
	}
	return errors.Join(fmt.Errorf("%w. %s", opened, remedy), requestErr)
}

// RefuseBootstrap records and returns the error for a server without data to which members of an existing cluster
// connect from these hosts.
func (d *DataDir) RefuseBootstrap(hosts string) error {
	return d.recordStop(fmt.Errorf("%s is empty, but members of an existing cluster connect to this address "+
		"from %s, so no new cluster is bootstrapped: undo a change of --data-dir or --name, or mount the disk if it is missing; otherwise run "+
		"`kvorum join-token --rejoin` on one of those hosts, and follow its output", d.Path, hosts))
}

// recordStop makes later starts fail with an error, and returns it.
func (d *DataDir) recordStop(err error) error {
	return errors.Join(err, writeDurably(filepath.Join(d.Path, stoppedName), []byte(err.Error()+"\n")))
}

// AddedAgain reports whether the cluster expects a new member at the peer URLs of one that was removed. Scripts for
// etcd remove a member, add it again and delete its subdirectory "member", which leaves the data in place unless the
// directory has etcd's layout.
func AddedAgain(ctx context.Context, o Options, own Identity) bool {
	if o.Settings.InitialClusterState != "existing" {
		return false
	}
	urls := slices.Sorted(slices.Values(o.Settings.InitialAdvertisePeerURLs.Strings()))
	replies, _ := peerClient{o.DialPeer, otherInitialPeerURLs(o.Settings)}.clusters(ctx) // one reply is enough
	return slices.ContainsFunc(replies, func(c clusterInfo) bool {
		return c.id == own.Cluster && slices.ContainsFunc(c.members, func(m memberInfo) bool {
			return m.ID != own.Member && m.Name == "" && slices.Equal(slices.Sorted(slices.Values(m.PeerURLs)), urls)
		})
	})
}
