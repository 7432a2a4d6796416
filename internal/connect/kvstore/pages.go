package kvstore

import (
	"iter"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// This file reads a range of keys with several requests. The caller chooses whether all pages have one revision.

// A PageReader sends the request for one page.
type PageReader func(*pb.RangeRequest) (*pb.RangeResponse, error)

// PinnedPages returns the pages of a range at one revision: that of the request, or else that of the first response. Together they are a
// snapshot, but the read fails if the store compacts that revision meanwhile.
//
// The sequence has at least one element, and an error is the last. Before it yields a page, it changes the request into that for the
// next one. So the caller may adjust the request's Limit between pages, and may use the request again to continue after an error.
func PinnedPages(request *pb.RangeRequest, read PageReader) iter.Seq2[*pb.RangeResponse, error] {
	return UnpinnedPages(request, func(request *pb.RangeRequest) (*pb.RangeResponse, error) {
		page, err := read(request)
		if err == nil && request.Revision == 0 {
			request.Revision = page.GetHeader().GetRevision()
		}
		return page, err
	})
}

// UnpinnedPages is like Pinned, but leaves the revision of the request at 0, so the store reads each page at its newest revision. No
// compaction can fail the read. A key that exists throughout appears once; one that is created or deleted meanwhile may be missing.
func UnpinnedPages(request *pb.RangeRequest, read PageReader) iter.Seq2[*pb.RangeResponse, error] {
	return func(yield func(*pb.RangeResponse, error) bool) {
		for {
			page, err := read(request)
			if err != nil {
				yield(nil, err)
				return
			}
			if len(page.Kvs) > 0 {
				request.Key = slices.Concat(page.Kvs[len(page.Kvs)-1].Key, []byte{0})
			}
			if !yield(page, nil) || !page.More || len(page.Kvs) == 0 {
				return
			}
		}
	}
}
