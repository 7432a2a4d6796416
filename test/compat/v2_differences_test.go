//go:build process

package compat

const ignoredBody = "400 json cluster index=0\n" +
	`{"errorCode":210,"message":"Invalid POST form","cause":"the body must be a form with the content type ` +
	`application/x-www-form-urlencoded; to send a file with curl, use --data-urlencode value@FILE","index":0}` + "\n"

// v2Differences lists the allowed differences from the recorded responses of
// etcd 3.4.23.
var v2Differences = []struct{ script, request, kvorum, why string }{
	{
		"auth", "GET /v2/auth/roles/r3",
		"200 json cluster\n" + `{"role":"r3","permissions":{"kv":{"read":["*","/b"],"write":[]}}}` + "\n",
		"roles are those of the v3 API, which sorts permissions; etcd does so only after the first change",
	},
	{
		"form", "PUT /v2/keys/json value=1 @type=application/json",
		"400 json cluster index=0\n" +
			`{"errorCode":210,"message":"Invalid POST form","cause":"the body must be a form, such as value=x, not JSON","index":0}` + "\n",
		"etcd stores an empty value over the old one",
	},
	{"form", "PUT /v2/keys/ignored value=1 @type=", ignoredBody, "likewise"},
	{"form", "PUT /v2/keys/ignored value=1 @type=text/plain", ignoredBody, "likewise"},
	{"form", "PUT /v2/keys/ignored value=1 @type=multipart/form-data", ignoredBody, "likewise"},
	{"form", "PUT /v2/keys/ignored value=1 @type=multipart/form-data;~boundary=x", ignoredBody, "likewise"},
	{
		"form", "PUT /v2/keys/larger value={{x*2000000}}",
		"500 json cluster index=0\n" +
			`{"errorCode":300,"message":"Raft Internal Error","cause":"etcdserver: request is too large","index":0}` + "\n",
		"v2 and v3 have the same limit, --max-request-bytes, because they share the keyspace",
	},
	{
		"form", "PUT /v2/keys/largest value={{x*10485754}}",
		"500 json cluster index=0\n" +
			`{"errorCode":300,"message":"Raft Internal Error","cause":"etcdserver: request is too large","index":0}` + "\n",
		"likewise",
	},
	{
		"ttl", "PUT /v2/keys/far?prevExist=true value=1&ttl=9000000000",
		"200 json cluster index=i+3 raft\n" +
			`{"action":"update","node":{"key":"/far","value":"1","modifiedIndex":i+3,"createdIndex":i+2},"prevNode":{"key":"/far","value":"1","modifiedIndex":i+2,"createdIndex":i+2}}` + "\n",
		"etcd computes an expiration in the year 1734 and deletes the node at once; here such a time to live means none, as for a set in etcd",
	},
	{
		"quirks", "next w",
		`{"action":"set","node":{"key":"/a/b","value":"2","modifiedIndex":i+2,"createdIndex":i+2}}` + "\n",
		"the history returns the same events as a watch: none of hidden nodes",
	},
	{
		"quirks", "next w",
		`{"action":"set","node":{"key":"/foobar","value":"2","modifiedIndex":i+3,"createdIndex":i+3}}` + "\n",
		"the deletion of /foo is no event of /foobar",
	},
	{
		"quirks", "next w",
		`{"action":"set","node":{"key":"/foo/none","value":"3","modifiedIndex":i+4,"createdIndex":i+4}}` + "\n",
		"the history returns the same events as a watch: none for a node that did not exist",
	},
	{
		"quirks", "next w",
		`{"action":"set","node":{"key":"/d","value":"2","modifiedIndex":i+3,"createdIndex":i+3}}` + "\n",
		"a stream receives an event once",
	},
}
