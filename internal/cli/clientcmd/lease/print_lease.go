package lease

import (
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli/printer"
)

// The client library has its own types for responses about leases, which
// etcdctl prints as JSON.

func leaseGrantOutput(r *clientv3.LeaseGrantResponse) printer.Output {
	return printer.Output{
		JSON:    r,
		Message: &pb.LeaseGrantResponse{Header: r.ResponseHeader, ID: int64(r.ID), TTL: r.TTL, Error: r.Error},
		Simple:  func(p *printer.Printer) { p.Linef("lease %016x granted with TTL(%ds)", r.ID, r.TTL) },
		Fields: func(p *printer.Printer) {
			p.Header(r.ResponseHeader)
			lease(p, r.ID)
			p.Field("TTL", r.TTL)
		},
	}
}

func leaseRevokeOutput(id clientv3.LeaseID, r *clientv3.LeaseRevokeResponse) printer.Output {
	return printer.Output{
		Message: (*pb.LeaseRevokeResponse)(r),
		Simple:  func(p *printer.Printer) { p.Linef("lease %016x revoked", id) },
		Fields:  func(p *printer.Printer) { p.Header(r.Header) },
	}
}

func leaseTimeToLiveOutput(r *clientv3.LeaseTimeToLiveResponse, keys bool) printer.Output {
	return printer.Output{
		JSON: r,
		Message: &pb.LeaseTimeToLiveResponse{
			Header: r.ResponseHeader, ID: int64(r.ID), TTL: r.TTL, GrantedTTL: r.GrantedTTL, Keys: r.Keys,
		},
		Simple: func(p *printer.Printer) {
			if r.GrantedTTL == 0 && r.TTL == -1 {
				p.Linef("lease %016x already expired", r.ID)
				return
			}
			attached := ""
			if keys {
				attached = fmt.Sprintf(", attached keys(%s)", r.Keys)
			}
			p.Linef("lease %016x granted with TTL(%ds), remaining(%ds)%s", r.ID, r.GrantedTTL, r.TTL, attached)
		},
		Fields: func(p *printer.Printer) {
			p.Header(r.ResponseHeader)
			lease(p, r.ID)
			p.Field("TTL", r.TTL)
			p.Field("GrantedTTL", r.GrantedTTL)
			for _, key := range r.Keys {
				p.Quoted("Key", string(key))
			}
		},
	}
}

func leaseListOutput(r *clientv3.LeaseLeasesResponse) printer.Output {
	m := &pb.LeaseLeasesResponse{Header: r.ResponseHeader}
	for _, l := range r.Leases {
		m.Leases = append(m.Leases, &pb.LeaseStatus{ID: int64(l.ID)})
	}
	return printer.Output{
		JSON:    r,
		Message: m,
		Simple: func(p *printer.Printer) {
			p.Linef("found %d leases", len(r.Leases))
			for _, l := range r.Leases {
				p.Linef("%016x", l.ID)
			}
		},
		Fields: func(p *printer.Printer) {
			p.Header(r.ResponseHeader)
			for _, l := range r.Leases {
				lease(p, l.ID)
			}
		},
	}
}

func leaseKeepAliveOutput(r *clientv3.LeaseKeepAliveResponse) printer.Output {
	return printer.Output{
		JSON:    r,
		Message: &pb.LeaseKeepAliveResponse{Header: r.ResponseHeader, ID: int64(r.ID), TTL: r.TTL},
		Simple:  func(p *printer.Printer) { p.Linef("lease %016x keepalived with TTL(%d)", r.ID, r.TTL) },
		Fields: func(p *printer.Printer) {
			p.Header(r.ResponseHeader)
			lease(p, r.ID)
			p.Field("TTL", r.TTL)
		},
	}
}

// lease writes the ID of a lease in the fields format.
func lease(p *printer.Printer, id clientv3.LeaseID) {
	if p.Hex {
		p.Linef("%q : %016x", "ID", id)
		return
	}
	p.Field("ID", int64(id))
}
