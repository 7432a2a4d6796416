package kv

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli/printer"
)

func watchOutput(r clientv3.WatchResponse) printer.Output {
	return printer.Output{
		Message: &pb.WatchResponse{
			Header: r.Header, CompactRevision: r.CompactRevision,
			Canceled: r.Canceled, Created: r.Created, CancelReason: r.CancelReason, Events: r.Events,
		},
		JSON: r,
		Simple: func(p *printer.Printer) {
			for _, e := range r.Events {
				p.Linef("%s", e.GetType())
				if e.GetPrevKv() != nil {
					p.Pair(e.GetPrevKv())
				}
				p.Pair(e.GetKv())
			}
		},
		Fields: func(p *printer.Printer) {
			p.Header(r.Header)
			for _, e := range r.Events {
				p.Field("Type", e.GetType())
				if e.GetPrevKv() != nil {
					p.PairFields("Prev", e.GetPrevKv())
				}
				p.PairFields("", e.GetKv())
			}
		},
	}
}
