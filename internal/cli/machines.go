package cli

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
)

// Machines returns a client for the reports of sync.
func (s *Session) Machines() machines.Client {
	return machines.Client{Store: s.Store, Timeout: s.Timeout, Folders: s.grantedReports}
}

// MachinesFor is Machines for a command that must read the keys with a prefix anyway. It avoids reads that would be denied.
func (s *Session) MachinesFor(prefix string) machines.Client {
	c := s.Machines()
	c.MayRead = s.MayRead(prefix)
	return c
}

// grantedReports returns the folders whose reports the user's roles may read, or none if the user's name is unknown.
func (s *Session) grantedReports(ctx context.Context) (folders []string, err error) {
	user := s.User(ctx)
	if user == "" {
		return nil, nil
	}
	held, err := rights.HeldBy(ctx, pb.NewAuthClient(s.Store.Conn), user)
	if IsDenial(err) { // a proxy may not forward these calls
		return nil, nil
	}
	for _, p := range held.Read {
		if folder, ok := machines.GrantedFolder(p.Keys.From); ok {
			folders = append(folders, folder)
		}
	}
	return folders, err
}

// ReportGrantCommand is GrantCommand for the permission to send a report.
func (s *Session) ReportGrantCommand(r machines.Report) string {
	return permission.GrantCommand(s.program(), permission.AnyRole, permission.ReadWrite, r.Subject().Arguments(""))
}
