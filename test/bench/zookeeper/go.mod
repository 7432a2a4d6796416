module github.com/kvorum/kvorum/test/bench/zookeeper

go 1.27.0

require (
	github.com/go-zookeeper/zk v1.0.4
	github.com/kvorum/kvorum v0.0.0
)

replace github.com/kvorum/kvorum => ../../..
