// Package cluster is the cluster with which features are tested. A [Cluster] has members and proxies, and a [User] reaches
// them by HTTP, with commands, and with the Go clients. A test can run on either of two backends.
//
// On virtual time, whole servers and commands run within the test, in a bubble of testing/synctest and on the sockets of
// package memnet. A wait costs almost nothing, and a busy machine cannot make a test miss a deadline. Prefer this backend:
//
//	cluster.Virtual(t, cluster.Options{Members: 3, Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
//		u := c.User()
//		u.Run("enqueue mail hello")
//		c.Leader().Stop()
//		time.Sleep(time.Minute)
//		u.Want("POST queues/mail/take", "", 200, "hello")
//	})
//
// Use processes for signals, child processes, DNS, other accounts, other programs, and the commands that run servers or open
// their files. (A command with a child would stop virtual time.) The test's file must have the build tag process:
//
//	u := cluster.Start(t, cluster.Options{}).User()
//	worker := u.Start("work mail -- sh -c", "cat; echo")
//	u.Run("enqueue mail hello")
//	worker.Line("^hello$")
//
// [Options] select the setting: a proxy, its namespace, TLS with a limited user, members of the last release, distant members, or etcd as the
// store. InEachSetting runs one test in all of them, on both backends.
//
// A method fails the test if it cannot do its work. Everything ends with the test. Except for those of User and Command, call
// methods only from the goroutine of the test.
package cluster
