package kv

import (
	"fmt"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/cli/printer"
)

func putOutput(r *pb.PutResponse) printer.Output {
	return printer.Output{
		Message: r,
		Simple: func(p *printer.Printer) {
			p.Linef("OK")
			if r.GetPrevKv() != nil {
				p.Pair(r.GetPrevKv())
			}
		},
		Fields: func(p *printer.Printer) {
			p.Header(r.GetHeader())
			if r.GetPrevKv() != nil {
				p.PairFields("Prev", r.GetPrevKv())
			}
		},
		Table: func() ([]string, [][]string) { return pairTable(r.GetPrevKv()) },
	}
}

// GetOutput returns the output of get. With countOnly, the simple format is the count, which etcdctl refuses to
// print.
func GetOutput(r *pb.RangeResponse, countOnly bool) printer.Output {
	return printer.Output{
		Message: r,
		Simple: func(p *printer.Printer) {
			if countOnly {
				p.Linef("%d", r.GetCount())
			}
			for _, kv := range r.GetKvs() {
				p.Pair(kv)
			}
		},
		Fields: func(p *printer.Printer) {
			p.Header(r.GetHeader())
			for _, kv := range r.GetKvs() {
				p.PairFields("", kv)
			}
			p.Field("More", r.GetMore())
			p.Field("Count", r.GetCount())
		},
		Table: func() ([]string, [][]string) { return pairTable(r.GetKvs()...) },
	}
}

func delOutput(r *pb.DeleteRangeResponse) printer.Output {
	return printer.Output{
		Message: r,
		Simple: func(p *printer.Printer) {
			p.Linef("%d", r.GetDeleted())
			for _, kv := range r.GetPrevKvs() {
				p.Pair(kv)
			}
		},
		Fields: func(p *printer.Printer) {
			p.Header(r.GetHeader())
			p.Field("Deleted", r.GetDeleted())
			for _, kv := range r.GetPrevKvs() {
				p.PairFields("Prev", kv)
			}
		},
		Table: func() ([]string, [][]string) { return pairTable(r.GetPrevKvs()...) },
	}
}

func txnOutput(r *pb.TxnResponse) printer.Output {
	return printer.Output{
		Message: r,
		JSON:    txnJSON(r),
		Simple: func(p *printer.Printer) {
			if r.GetSucceeded() {
				p.Linef("SUCCESS")
			} else {
				p.Linef("FAILURE")
			}
			for _, op := range r.GetResponses() {
				p.Linef("")
				opOutput(op).Simple(p)
			}
		},
		Fields: func(p *printer.Printer) {
			p.Header(r.GetHeader())
			p.Field("Succeeded", r.GetSucceeded())
			for _, op := range r.GetResponses() {
				opOutput(op).Fields(p)
			}
		},
	}
}

func opOutput(op *pb.ResponseOp) printer.Output {
	switch {
	case op.GetResponseRange() != nil:
		return GetOutput(op.GetResponseRange(), false)
	case op.GetResponsePut() != nil:
		return putOutput(op.GetResponsePut())
	case op.GetResponseDeleteRange() != nil:
		return delOutput(op.GetResponseDeleteRange())
	default:
		return txnOutput(op.GetResponseTxn())
	}
}

// txnMessage and opMessage are a response to a transaction for encoding/json,
// which cannot name the variants of the generated type.
type txnMessage struct {
	Header    *pb.ResponseHeader `json:"header,omitempty"`
	Succeeded bool               `json:"succeeded,omitempty"`
	Responses []opMessage        `json:"responses,omitempty"`
}

type opMessage struct {
	Response struct {
		Range       *pb.RangeResponse       `json:"response_range,omitempty"`
		Put         *pb.PutResponse         `json:"response_put,omitempty"`
		DeleteRange *pb.DeleteRangeResponse `json:"response_delete_range,omitempty"`
		Txn         *txnMessage             `json:"response_txn,omitempty"`
	}
}

func txnJSON(r *pb.TxnResponse) *txnMessage {
	m := &txnMessage{Header: r.GetHeader(), Succeeded: r.GetSucceeded()}
	for _, op := range r.GetResponses() {
		var o opMessage
		o.Response.Range = op.GetResponseRange()
		o.Response.Put = op.GetResponsePut()
		o.Response.DeleteRange = op.GetResponseDeleteRange()
		if nested := op.GetResponseTxn(); nested != nil {
			o.Response.Txn = txnJSON(nested)
		}
		m.Responses = append(m.Responses, o)
	}
	return m
}

func pairTable(kvs ...*mvccpb.KeyValue) (header []string, rows [][]string) {
	header = []string{"key", "value", "version", "created", "modified", "lease"}
	for _, kv := range kvs {
		if kv == nil {
			continue
		}
		lease := ""
		if kv.GetLease() != 0 {
			lease = fmt.Sprintf("%016x", kv.GetLease())
		}
		rows = append(rows, []string{
			printer.Excerpt(kv.GetKey()), printer.Excerpt(kv.GetValue()),
			strconv.FormatInt(kv.GetVersion(), 10),
			strconv.FormatInt(kv.GetCreateRevision(), 10),
			strconv.FormatInt(kv.GetModRevision(), 10),
			lease,
		})
	}
	return header, rows
}
