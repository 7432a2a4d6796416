package replica

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// deferVoteRequests makes the vote requests among messages wait for the append
// that contains the candidate's term and vote, and returns the other messages (C5).
//
// With asynchronous storage writes, raft delays only responses. If the requests were
// sent at once, the other voters could elect a member whose term is not yet on its
// disk. After a crash it would campaign in the same term and win the same votes, and
// two different entries would have the same index and term.
//
// It is not enough to delay the votes that come back instead. A request also describes
// the candidate's last entry, which a crash could lose while a vote for it is in transit.
func deferVoteRequests(messages []*pb.Message) []*pb.Message {
	if !slices.ContainsFunc(messages, isVoteRequest) {
		return messages
	}
	i := slices.IndexFunc(messages, func(m *pb.Message) bool { return m.GetType() == pb.MsgStorageAppend })
	must(i >= 0, "C5: a candidate stores its own vote")
	write := messages[i]
	var rest []*pb.Message
	for _, m := range messages {
		if isVoteRequest(m) {
			write.Responses = append(write.Responses, m)
		} else {
			rest = append(rest, m)
		}
	}
	return rest
}

func isVoteRequest(m *pb.Message) bool { return m.GetType() == pb.MsgVote }
