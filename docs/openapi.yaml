openapi: 3.0.3
info:
  title: kvorum HTTP API
  version: "1"
  description: >
    Members serve all paths. The paths of locks, queues and services, and /folder, also accept their parameters as a
    form or a JSON object in the body, unless the body is a job or a value; proxies serve them too. Unknown
    parameters are rejected.
servers:
  - url: http://127.0.0.1:2379/api/v1
security: [{}, {token: []}, {password: []}]
paths:
  /locks:
    get:
      operationId: listLocks
      tags: [locks]
      summary: List the locks and elections in use
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Locks"}}}
        default: {$ref: "#/components/responses/Error"}
  /locks/{name}:
    get:
      operationId: getLock
      tags: [locks]
      summary: Read a lock, or wait until its holders change
      parameters:
        - $ref: "#/components/parameters/lock"
        - $ref: "#/components/parameters/since"
        - $ref: "#/components/parameters/wait"
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Lock"}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: acquireLock
      tags: [locks]
      summary: Acquire a lock, or campaign in an election
      parameters:
        - $ref: "#/components/parameters/lock"
        - {name: ttl, in: query, schema: {$ref: "#/components/schemas/Duration"}, description: Default 10 s.}
        - $ref: "#/components/parameters/wait"
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: Number of holders; default 1.}
        - {name: owner, in: query, schema: {type: string}, description: Describes the client.}
        - {name: value, in: query, schema: {type: string}, description: Proposal in an election.}
        - {name: ticket, in: query,
           schema: {type: string},
           description: Unique string of 16 bytes or more. A retry with it keeps its place in line.}
      responses:
        "200":
          description: The client holds the lock.
          content: {application/json: {schema: {$ref: "#/components/schemas/Grant"}}}
        "409":
          description: Others hold the lock, or use another limit.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "410":
          description: The place in line was lost.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "429": {$ref: "#/components/responses/Error"}
        default: {$ref: "#/components/responses/Error"}
  /locks/{name}/{id}:
    put:
      operationId: renewLock
      tags: [locks]
      summary: Renew a lock
      parameters:
        - $ref: "#/components/parameters/lock"
        - $ref: "#/components/parameters/holder"
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Grant"}}}
        "409":
          description: The client is still waiting.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "410":
          description: The lock was lost.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: releaseLock
      tags: [locks]
      summary: Release a lock, or stop waiting for it
      parameters:
        - $ref: "#/components/parameters/lock"
        - $ref: "#/components/parameters/holder"
      responses:
        "204":
          description: Released.
        "410":
          description: The lock was lost.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        default: {$ref: "#/components/responses/Error"}
  /fenced:
    put:
      operationId: fencedPut
      tags: [locks]
      summary: Write a key while a token holds a lock
      parameters:
        - $ref: "#/components/parameters/fencedKey"
        - $ref: "#/components/parameters/fence"
      requestBody:
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        "200":
          description: The key was changed.
          content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}
        "412":
          description: The token does not hold the lock.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "429": {$ref: "#/components/responses/Error"}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: fencedDelete
      tags: [locks]
      summary: Delete a key while a token holds a lock
      parameters:
        - $ref: "#/components/parameters/fencedKey"
        - $ref: "#/components/parameters/fence"
      responses:
        "200":
          description: The key was changed.
          content: {application/json: {schema: {$ref: "#/components/schemas/Written"}}}
        "412":
          description: The token does not hold the lock.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        default: {$ref: "#/components/responses/Error"}
  /queues:
    get:
      operationId: listQueues
      tags: [queues]
      summary: List the queues
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Queues"}}}
        default: {$ref: "#/components/responses/Error"}
  /queues/{name}:
    get:
      operationId: getQueue
      tags: [queues]
      summary: Read the statistics of a queue
      parameters:
        - $ref: "#/components/parameters/queue"
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Queue"}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: enqueue
      tags: [queues]
      summary: Add a job
      parameters:
        - $ref: "#/components/parameters/queue"
        - {name: delay, in: query,
           schema: {$ref: "#/components/schemas/Duration"},
           description: Time before the job can be taken.}
        - {name: attempts, in: query,
           schema: {type: integer, format: int64},
           description: Attempts after which the job is dead; default 5.}
        - {name: max_length, in: query,
           schema: {type: integer, format: int64},
           description: Reject it if the queue has this many jobs.}
        - {name: id, in: query, schema: {type: string}, description: Idempotency key.}
        - {name: id_ttl, in: query,
           schema: {$ref: "#/components/schemas/Duration"},
           description: How long the key is remembered; default 10 minutes.}
      requestBody:
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        "201":
          description: The job was added.
          content: {application/json: {schema: {$ref: "#/components/schemas/Added"}}}
        "200":
          description: An earlier request with this id has added it.
          content: {application/json: {schema: {$ref: "#/components/schemas/Added"}}}
        "413":
          description: The job is larger than 256 KiB.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "429":
          description: The queue is full.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "507":
          description: The store is almost full.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deleteQueue
      tags: [queues]
      summary: Delete a queue with all its jobs
      parameters:
        - $ref: "#/components/parameters/queue"
      responses:
        "200":
          description: Number of jobs.
          content: {application/json: {schema: {$ref: "#/components/schemas/Count"}}}
        "404":
          description: There is no such queue.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        default: {$ref: "#/components/responses/Error"}
  /queues/{name}/take:
    post:
      operationId: take
      tags: [queues]
      summary: Claim the oldest waiting job
      parameters:
        - $ref: "#/components/parameters/queue"
        - {name: ttl, in: query,
           schema: {$ref: "#/components/schemas/Duration"},
           description: TTL of the claim; default 30 s.}
        - $ref: "#/components/parameters/wait"
        - {name: worker, in: query, schema: {type: string}, description: Describes the client.}
      responses:
        "200":
          description: The job.
          headers:
            Kvorum-Receipt: {schema: {type: string}, description: Identifies the claim.}
            Kvorum-Job: {schema: {type: integer, format: int64}, description: ID of the job.}
            Kvorum-Attempt: {schema: {type: integer, format: int64}, description: Counts from 1.}
            Kvorum-Waited-Ms: {schema: {type: integer, format: int64},
              description: The TTL began no earlier than this long after the request.}
          content: {application/octet-stream: {schema: {type: string, format: binary}}}
        "204":
          description: No job is waiting.
        "429": {$ref: "#/components/responses/Error"}
        default: {$ref: "#/components/responses/Error"}
  /queues/{name}/claims:
    get:
      operationId: listClaims
      tags: [queues]
      summary: List the claimed jobs
      parameters:
        - $ref: "#/components/parameters/queue"
        - $ref: "#/components/parameters/afterJob"
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Jobs"}}}
        default: {$ref: "#/components/responses/Error"}
  /queues/{name}/claims/{receipt}:
    put:
      operationId: renewClaim
      tags: [queues]
      summary: Renew a claim
      parameters:
        - $ref: "#/components/parameters/queue"
        - $ref: "#/components/parameters/receipt"
        - {name: ttl, in: query,
           schema: {$ref: "#/components/schemas/Duration"},
           description: Defaults to the TTL with which the job was taken.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Renewed"}}}
        "410":
          description: The claim has expired or ended.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: acknowledge
      tags: [queues]
      summary: Acknowledge a job
      parameters:
        - $ref: "#/components/parameters/queue"
        - $ref: "#/components/parameters/receipt"
      responses:
        "204":
          description: The job is done.
        "410":
          description: The claim has expired or ended.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        default: {$ref: "#/components/responses/Error"}
  /queues/{name}/claims/{receipt}/release:
    post:
      operationId: releaseJob
      tags: [queues]
      summary: Release a job after a failure
      parameters:
        - $ref: "#/components/parameters/queue"
        - $ref: "#/components/parameters/receipt"
        - {name: delay, in: query,
           schema: {$ref: "#/components/schemas/Duration"},
           description: Time before the retry; the default doubles with each attempt.}
        - {name: error, in: query, schema: {type: string}, description: Why the attempt has failed.}
        - {name: interrupted, in: query, schema: {type: boolean},
           description: "The job is not at fault: the attempt does not count, and the default delay is 0."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Released"}}}
        "410":
          description: The claim has expired or ended.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        default: {$ref: "#/components/responses/Error"}
  /queues/{name}/jobs/{id}:
    get:
      operationId: getJob
      tags: [queues]
      summary: Read the payload of a job
      parameters:
        - $ref: "#/components/parameters/queue"
        - $ref: "#/components/parameters/job"
      responses:
        "200":
          description: Success.
          content: {application/octet-stream: {schema: {type: string, format: binary}}}
        "404":
          description: There is no such job.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        default: {$ref: "#/components/responses/Error"}
  /queues/{name}/dead:
    get:
      operationId: listDead
      tags: [queues]
      summary: List the dead jobs
      parameters:
        - $ref: "#/components/parameters/queue"
        - $ref: "#/components/parameters/afterJob"
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Jobs"}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: discardAll
      tags: [queues]
      summary: Delete all dead jobs
      parameters:
        - $ref: "#/components/parameters/queue"
      responses:
        "200":
          description: Number of jobs.
          content: {application/json: {schema: {$ref: "#/components/schemas/Count"}}}
        default: {$ref: "#/components/responses/Error"}
  /queues/{name}/dead/{id}:
    delete:
      operationId: discard
      tags: [queues]
      summary: Delete a dead job
      parameters:
        - $ref: "#/components/parameters/queue"
        - $ref: "#/components/parameters/job"
      responses:
        "200":
          description: Number of jobs.
          content: {application/json: {schema: {$ref: "#/components/schemas/Count"}}}
        "404":
          description: There is no such dead job.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        default: {$ref: "#/components/responses/Error"}
  /queues/{name}/retry:
    post:
      operationId: retryAll
      tags: [queues]
      summary: Retry all dead jobs
      parameters:
        - $ref: "#/components/parameters/queue"
      responses:
        "200":
          description: Number of jobs.
          content: {application/json: {schema: {$ref: "#/components/schemas/Count"}}}
        default: {$ref: "#/components/responses/Error"}
  /queues/{name}/retry/{id}:
    post:
      operationId: retry
      tags: [queues]
      summary: Retry a dead job
      parameters:
        - $ref: "#/components/parameters/queue"
        - $ref: "#/components/parameters/job"
      responses:
        "200":
          description: Number of jobs.
          content: {application/json: {schema: {$ref: "#/components/schemas/Count"}}}
        "404":
          description: There is no such dead job.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        default: {$ref: "#/components/responses/Error"}
  /services:
    get:
      operationId: listServices
      tags: [services]
      summary: List the services
      parameters:
        - $ref: "#/components/parameters/since"
        - $ref: "#/components/parameters/wait"
        - {name: format, in: query, schema: {type: string}, description: json or prometheus.}
        - $ref: "#/components/parameters/tag"
      responses:
        "200":
          description: The response for format=json.
          content: {application/json: {schema: {$ref: "#/components/schemas/Services"}}}
        default: {$ref: "#/components/responses/Error"}
  /services/{name}:
    get:
      operationId: getService
      tags: [services]
      summary: List the instances of a service
      parameters:
        - $ref: "#/components/parameters/service"
        - $ref: "#/components/parameters/since"
        - $ref: "#/components/parameters/wait"
        - {name: format, in: query, schema: {type: string}, description: "json, text or prometheus."}
        - $ref: "#/components/parameters/tag"
        - {name: all, in: query, schema: {type: boolean}, description: Include instances that get no traffic.}
      responses:
        "200":
          description: The response for format=json.
          content: {application/json: {schema: {$ref: "#/components/schemas/Service"}}}
        default: {$ref: "#/components/responses/Error"}
  /services/{name}/{id}:
    put:
      operationId: register
      tags: [services]
      summary: Register an instance, or send its heartbeat
      parameters:
        - $ref: "#/components/parameters/service"
        - $ref: "#/components/parameters/instance"
        - {name: addr, in: query, schema: {type: string}, description: "HOST:PORT."}
        - {name: ttl, in: query, schema: {$ref: "#/components/schemas/Duration"}, description: Default 10 s.}
        - {name: weight, in: query, schema: {type: integer, format: int64}, description: Default 100.}
        - {name: tag, in: query, schema: {type: array, items: {type: string}}, description: Tags.}
        - {name: meta, in: query, schema: {type: array, items: {type: string}}, description: KEY=VALUE.}
        - {name: note, in: query, schema: {type: string}, description: Status text.}
        - {name: owner, in: query, schema: {type: string}, description: Describes the client.}
        - {name: failing, in: query, schema: {type: string}, description: Why the instance should get no traffic.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Registered"}}}
        "409":
          description: Another program has written the key.
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deregister
      tags: [services]
      summary: Remove an instance
      parameters:
        - $ref: "#/components/parameters/service"
        - $ref: "#/components/parameters/instance"
      responses:
        "2XX":
          description: Success.
        default: {$ref: "#/components/responses/Error"}
  /services/{name}/{id}/drain:
    put:
      operationId: drain
      tags: [services]
      summary: Take an instance out of traffic
      parameters:
        - $ref: "#/components/parameters/service"
        - $ref: "#/components/parameters/instance"
        - {name: reason, in: query, schema: {type: string}, description: For operators.}
      responses:
        "2XX":
          description: Success.
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: undrain
      tags: [services]
      summary: Return a drained instance to traffic
      parameters:
        - $ref: "#/components/parameters/service"
        - $ref: "#/components/parameters/instance"
      responses:
        "2XX":
          description: Success.
        default: {$ref: "#/components/responses/Error"}
  /folder:
    get:
      operationId: getFolder
      tags: [keys]
      summary: Read a folder, or wait until it changes
      parameters:
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/since"
        - $ref: "#/components/parameters/wait"
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Folder"}}}
        default: {$ref: "#/components/responses/Error"}
  /machines:
    get:
      operationId: listMachines
      tags: [services]
      summary: List the machines that run sync with --report
      parameters:
        - $ref: "#/components/parameters/prefix"
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Machines"}}}
        default: {$ref: "#/components/responses/Error"}
  /ls:
    get:
      operationId: ls
      tags: [keys]
      summary: List one level of keys and folders
      parameters:
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/around"
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/revision"
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /keys:
    get:
      operationId: listKeys
      tags: [keys]
      summary: List all keys below a prefix
      parameters:
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/around"
        - $ref: "#/components/parameters/limit"
        - {name: preview, in: query,
           schema: {type: integer, format: int64},
           description: "Bytes of each value, at most 4096."}
        - $ref: "#/components/parameters/revision"
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /search:
    get:
      operationId: search
      tags: [keys]
      summary: Search names and values
      parameters:
        - $ref: "#/components/parameters/prefix"
        - {name: text, in: query, schema: {type: string}, description: Text to find.}
        - $ref: "#/components/parameters/afterKey"
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/revision"
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /history:
    get:
      operationId: history
      tags: [keys]
      summary: List the versions of a key
      parameters:
        - {name: key, in: query, required: true, schema: {type: string}, description: The key.}
        - {name: before, in: query,
           schema: {type: integer, format: int64},
           description: Only versions before this revision.}
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/full"
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /deleted:
    get:
      operationId: deleted
      tags: [keys]
      summary: List deleted keys
      parameters:
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/offset"
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/revision"
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /diff:
    get:
      operationId: diff
      tags: [keys]
      summary: List the keys that differ between two revisions
      parameters:
        - $ref: "#/components/parameters/prefix"
        - {name: from, in: query, schema: {type: integer, format: int64}, description: Older revision.}
        - {name: to, in: query, schema: {type: integer, format: int64}, description: Defaults to the latest.}
        - $ref: "#/components/parameters/afterKey"
        - $ref: "#/components/parameters/limit"
        - $ref: "#/components/parameters/full"
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /rare:
    get:
      operationId: rare
      tags: [keys]
      summary: List the last changes of keys that seldom change
      parameters:
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/limit"
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /revision:
    get:
      operationId: revision
      tags: [keys]
      summary: Find the revision at a time, or the time of a revision
      parameters:
        - {name: at, in: query, schema: {type: string}, description: "RFC 3339, or a duration before now."}
        - {name: of, in: query, schema: {type: integer, format: int64}, description: A revision.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Moment"}}}
        default: {$ref: "#/components/responses/Error"}
  /document:
    post:
      operationId: parseDocument
      tags: [keys]
      summary: Convert a document to keys, without storing them
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/Document"}}}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /plan:
    post:
      operationId: plan
      tags: [keys]
      summary: Compute the guarded transactions of a change, without executing them
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/PlanRequest"}}}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /export:
    post:
      operationId: export
      tags: [keys]
      summary: Get a page of a folder as a document
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/ExportRequest"}}}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /syntax:
    post:
      operationId: checkSyntax
      tags: [keys]
      summary: Check the syntax of a value
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/SyntaxRequest"}}}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /cluster:
    get:
      operationId: getCluster
      tags: [cluster]
      summary: Read the members, the health and the findings
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /samples:
    get:
      operationId: getSamples
      tags: [cluster]
      summary: Read the traffic and latencies of the last minutes
      parameters:
        - {name: since, in: query,
           schema: {type: string, format: date-time},
           description: The end field of the previous response.}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /events:
    get:
      operationId: getEvents
      tags: [cluster]
      summary: List the last events of the cluster
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /member:
    get:
      operationId: getMember
      tags: [cluster]
      summary: Read the settings and last log lines of the member
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /slow:
    get:
      operationId: getSlow
      tags: [cluster]
      summary: List the slowest writes of the last hour
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /backups:
    get:
      operationId: listBackups
      tags: [cluster]
      summary: List the backups
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: startBackup
      tags: [cluster]
      summary: Make a backup
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /backups/{id}/verify:
    post:
      operationId: verifyBackup
      tags: [cluster]
      summary: Verify a backup
      parameters:
        - {name: id, in: path, required: true, schema: {type: string}, description: ID of the backup.}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /revocations:
    get:
      operationId: listRevocations
      tags: [cluster]
      summary: List revoked client certificates; the list is null if If-None-Match has its ETag
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: revokeCertificate
      tags: [cluster]
      summary: Revoke a client certificate by its hexadecimal serial number
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object, required: [serial], properties: {serial: {type: string}}}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /revocations/{serial}:
    delete:
      operationId: undoRevocation
      tags: [cluster]
      summary: Accept a revoked certificate again
      parameters:
        - {name: serial, in: path, required: true, schema: {type: string}, description: Hexadecimal serial number.}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /scrub:
    get:
      operationId: getScrub
      tags: [cluster]
      summary: Get the state of the last scrub on each member
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: startScrub
      tags: [cluster]
      summary: Start to remove deleted and compacted values from the files of all members
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /token-keys/retire:
    post:
      operationId: retireTokenKeys
      tags: [cluster]
      summary: Sign new tokens with new keys
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /token-keys/drop:
    post:
      operationId: dropTokenKeys
      tags: [cluster]
      summary: Reject the tokens of retired keys
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /top:
    get:
      operationId: getTop
      tags: [cluster]
      summary: Read the usage of all members by client and by prefix
      description: Requires the role system:monitor or system:backup. A row without a name is the sum of all others.
      parameters:
        - name: seconds
          in: query
          schema: {type: integer, minimum: 1, maximum: 60, default: 5}
          description: The period that the rates cover.
        - name: limit
          in: query
          schema: {type: integer, minimum: 1, maximum: 250, default: 100}
          description: The number of clients and of prefixes. Those with the largest share of any column are returned.
      responses:
        "200":
          description: The usage, the busiest first.
          content:
            application/json:
              schema:
                type: object
                properties:
                  seconds: {type: integer}
                  members: {type: integer, description: The number of members whose traffic is included.}
                  notes: {type: array, items: {type: string}, description: What is missing and why.}
                  bytes: {type: integer, format: int64, description: The size of the store.}
                  bytes_max: {type: integer, format: int64, description: Its quota; 0 is none.}
                  clients: {type: array, items: {$ref: "#/components/schemas/Usage"}}
                  prefixes: {type: array, items: {$ref: "#/components/schemas/Usage"}}
        default: {$ref: "#/components/responses/Error"}
  /quotas:
    get:
      operationId: listQuotas
      tags: [cluster]
      summary: List quotas with their usage, and suspended users
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /quotas/prefix:
    put:
      operationId: setPrefixQuota
      tags: [cluster]
      summary: Set the quota of a prefix
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: The prefix.}
        - {name: bytes, in: query, schema: {type: integer}, description: The limit; 0 removes it.}
        - {name: keys, in: query, schema: {type: integer}, description: The limit; 0 removes it.}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deletePrefixQuota
      tags: [cluster]
      summary: Delete the quota of a prefix
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: The prefix.}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /quotas/user:
    put:
      operationId: setUserQuota
      tags: [cluster]
      summary: Set the quota of a user
      parameters:
        - {name: user, in: query, required: true, schema: {type: string}, description: The user.}
        - {name: leases, in: query, schema: {type: integer}, description: The limit; 0 removes it.}
        - {name: watchers, in: query, schema: {type: integer}, description: The limit; 0 removes it.}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deleteUserQuota
      tags: [cluster]
      summary: Delete the quota of a user
      parameters:
        - {name: user, in: query, required: true, schema: {type: string}, description: The user.}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /suspensions:
    put:
      operationId: suspend
      tags: [cluster]
      summary: Suspend a user
      parameters:
        - {name: user, in: query, required: true, schema: {type: string}, description: The user.}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: resume
      tags: [cluster]
      summary: Resume a user
      parameters:
        - {name: user, in: query, required: true, schema: {type: string}, description: The user.}
        - {name: old_certificates, in: query, schema: {type: boolean}, description: Accept certificates from before a deletion.}
      responses:
        "200": {$ref: "#/components/responses/Object"}
        default: {$ref: "#/components/responses/Error"}
  /session:
    get:
      operationId: getSession
      tags: [session]
      summary: Read the user of the request
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Session"}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: login
      tags: [session]
      summary: Log in, and receive a cookie
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/Login"}}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Session"}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: logout
      tags: [session]
      summary: End the session
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Session"}}}
        default: {$ref: "#/components/responses/Error"}
components:
  securitySchemes:
    token: {type: apiKey, in: header, name: Authorization}
    password: {type: http, scheme: basic, description: "For locks, queues, services and /folder."}
  responses:
    Error:
      description: A bad parameter (400), no login (401), no permission (403), or an outage (503, 504).
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Object:
      description: An object whose fields api.md describes.
      content: {application/json: {schema: {type: object}}}
  parameters:
    lock: {name: name, in: path, required: true,
      schema: {type: string},
      description: Name of the lock. Write a slash as %2F.}
    holder: {name: id, in: path, required: true,
      schema: {type: string},
      description: ID from the response that granted the lock.}
    queue: {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
    receipt: {name: receipt, in: path, required: true,
      schema: {type: string},
      description: The Kvorum-Receipt header of the take response.}
    job: {name: id, in: path, required: true, schema: {type: integer, format: int64}, description: ID of the job.}
    service: {name: name, in: path, required: true, schema: {type: string}, description: Name of the service.}
    instance: {name: id, in: path, required: true, schema: {type: string}, description: ID of the instance.}
    prefix: {name: prefix, in: query, schema: {type: string}, description: Key prefix.}
    offset: {name: offset, in: query, schema: {type: integer, format: int64}, description: Entries to skip.}
    around: {name: around, in: query, schema: {type: string}, description: Return the page with this key.}
    limit: {name: limit, in: query,
      schema: {type: integer, format: int64},
      description: "Entries in the response, at most 1000."}
    revision: {name: revision, in: query,
      schema: {type: integer, format: int64},
      description: Revision to read; defaults to the latest.}
    afterKey: {name: after, in: query, schema: {type: string}, description: The next field of the previous page.}
    afterJob: {name: after, in: query,
      schema: {type: integer, format: int64},
      description: The next field of the previous page.}
    full: {name: full, in: query, schema: {type: boolean}, description: Do not truncate values at 64 KiB.}
    since: {name: since, in: query,
      schema: {type: integer, format: int64},
      description: Revision of the previous response; wait for a change.}
    wait: {name: wait, in: query, schema: {$ref: "#/components/schemas/Duration"}, description: Maximum time to wait.}
    tag: {name: tag, in: query,
      schema: {type: array, items: {type: string}},
      description: Only instances with all these tags.}
    fencedKey: {name: key, in: query, required: true, schema: {type: string}, description: Key to change.}
    fence: {name: fence, in: query, required: true,
      schema: {type: string},
      description: "LOCK:TOKEN, the fence field of the grant."}
  schemas:
    Usage:
      type: object
      description: The usage of a client or a prefix. A limit of 0 is none.
      properties:
        user: {type: string}
        address: {type: string, description: Of a client without a user.}
        prefix: {type: string}
        prefix_base64: {type: string, description: Replaces a prefix that is not UTF-8.}
        calls_per_second: {type: number}
        received_bytes_per_second: {type: number}
        sent_bytes_per_second: {type: number}
        written_bytes_per_second: {type: number, description: Successful writes add to the history.}
        active: {type: number, description: The average number of calls in progress.}
        waiting: {type: number, description: The average number of a client's calls that wait for their turn.}
        watchers: {type: integer}
        watchers_max: {type: integer, format: int64, description: On each member.}
        leases: {type: integer, description: That a client has granted or that have a key with the prefix.}
        leases_max: {type: integer, format: int64}
        suspended: {type: boolean}
        keys: {type: integer, format: int64}
        keys_max: {type: integer, format: int64}
        bytes: {type: integer, format: int64, description: Stored below the prefix with its history.}
        bytes_max: {type: integer, format: int64}
        history_bytes: {type: integer, format: int64}
        sender:
          type: object
          description: An estimate of the client that has sent the most bytes to the prefix.
          properties: {user: {type: string}, address: {type: string}}
    Duration: {type: string, description: A number of seconds or a duration such as 1m30s., example: 30s}
    Error:
      type: object
      properties:
        error: {type: string}
        code: {type: integer, format: int64, description: gRPC status code.}
        field: {type: string, description: The parameter that is not valid.}
        holders: {type: array, items: {$ref: "#/components/schemas/Entry"}}
        id: {type: string, description: ID of a waiter with a ticket.}
        limit: {type: integer, format: int64, description: Limit of the semaphore.}
    Grant:
      type: object
      properties:
        name: {type: string}
        id: {type: string}
        key: {type: string}
        token: {type: integer, format: int64, description: Fencing token.}
        fence: {type: string}
        ttl: {type: integer, format: int64, description: In seconds.}
        waited_ms: {type: integer, format: int64,
          description: The TTL began no earlier than this long after the request.}
    Entry:
      type: object
      properties:
        key: {type: string}
        id: {type: string}
        token: {type: integer, format: int64, description: Fencing token; set only for a holder.}
        value: {type: string}
        foreign: {type: boolean, description: The key blocks the lock without belonging to it.}
        owner: {type: string}
        host: {type: string}
        pid: {type: integer, format: int64}
        command: {type: string}
        since: {type: string, format: date-time}
    Lock:
      type: object
      properties:
        name: {type: string}
        revision: {type: integer, format: int64}
        limit: {type: integer, format: int64}
        holders: {type: array, items: {$ref: "#/components/schemas/Entry"}}
        waiting: {type: integer, format: int64}
        waiters: {type: array, items: {$ref: "#/components/schemas/Entry"}}
    Locks:
      type: object
      properties:
        locks: {type: array, items: {$ref: "#/components/schemas/Lock"}}
        complete: {type: boolean}
    Machines:
      type: object
      properties:
        revision: {type: integer, format: int64}
        machines:
          type: array
          items:
            type: object
            properties:
              id: {type: string}
              machine: {type: string}
              target: {type: string}
              prefixes: {type: array, items: {type: string}}
              status: {type: string, enum: [current, behind, failed, silent, drained, unknown]}
              revision: {type: integer, format: int64, description: The last revision that was written and reloaded.}
              seen: {type: integer, format: int64, description: The last revision that was attempted.}
              keys: {type: integer, format: int64}
              error: {type: string}
    Written:
      type: object
      properties:
        revision: {type: integer, format: int64}
    Queue:
      type: object
      properties:
        name: {type: string}
        waiting: {type: integer, format: int64}
        claimed: {type: integer, format: int64}
        delayed: {type: integer, format: int64}
        dead: {type: integer, format: int64}
        total: {type: integer, format: int64}
        oldest: {type: string, format: date-time, nullable: true, description: When the oldest waiting job was added.}
    Queues:
      type: object
      properties:
        queues: {type: array, items: {$ref: "#/components/schemas/Queue"}}
        complete: {type: boolean}
        warning: {type: string}
    Added:
      type: object
      properties:
        id: {type: integer, format: int64}
        duplicate: {type: boolean}
    Job:
      type: object
      properties:
        id: {type: integer, format: int64}
        enqueued: {type: string, format: date-time}
        size: {type: integer, format: int64}
        attempts: {type: integer, format: int64}
        max_attempts: {type: integer, format: int64}
        worker: {type: string}
        taken: {type: string, format: date-time}
        error: {type: string}
    Jobs:
      type: object
      properties:
        jobs: {type: array, items: {$ref: "#/components/schemas/Job"}}
        next: {type: integer, format: int64}
    Count:
      type: object
      properties:
        jobs: {type: integer, format: int64}
    Renewed:
      type: object
      properties:
        ttl: {type: integer, format: int64}
    Released:
      type: object
      properties:
        dead: {type: boolean}
        delay: {type: integer, format: int64, description: In seconds.}
    Instance:
      type: object
      properties:
        id: {type: string}
        status: {type: string}
        reason: {type: string}
        since: {type: string, format: date-time, nullable: true}
        addr: {type: string}
        host: {type: string}
        port: {type: integer, format: int64}
        weight: {type: integer, format: int64}
        tags: {type: array, items: {type: string}}
        meta: {type: object, additionalProperties: {type: string}}
        note: {type: string}
        owner: {type: string}
        foreign: {type: boolean}
    Service:
      type: object
      properties:
        name: {type: string}
        revision: {type: integer, format: int64}
        stale: {type: boolean}
        age_seconds: {type: integer, format: int64}
        instances: {type: array, items: {$ref: "#/components/schemas/Instance"}}
    ServiceSummary:
      type: object
      properties:
        name: {type: string}
        instances: {type: object, additionalProperties: {type: integer, format: int64}, description: By status.}
        down: {type: boolean}
    Services:
      type: object
      properties:
        revision: {type: integer, format: int64}
        stale: {type: boolean}
        age_seconds: {type: integer, format: int64}
        services: {type: array, items: {$ref: "#/components/schemas/ServiceSummary"}}
    Registered:
      type: object
      properties:
        status: {type: string}
        replaced: {type: string, description: The live registration with another address or owner that it replaced.}
    Folder:
      type: object
      properties:
        revision: {type: integer, format: int64}
        keys: {type: object, additionalProperties: {type: string}}
        keys_base64: {type: object, additionalProperties: {type: string}}
    Moment:
      type: object
      properties:
        revision: {type: integer, format: int64}
        time: {type: string, format: date-time, nullable: true}
    Document:
      type: object
      properties:
        text: {type: string}
        format: {type: string, enum: [yaml, json, env, toml, ini, properties]}
    PlanRequest:
      type: object
      required: [operation]
      properties:
        operation: {type: string, enum: [apply, put, copy, move, delete, restore]}
        prefix: {type: string, format: byte}
        keys: {type: array, items: {type: string, format: byte}, description: Only these keys.}
        force: {type: boolean, description: Return the steps despite conflicts.}
        to: {type: string, format: byte, description: Replaces the prefix in a copy or move.}
        at: {type: integer, format: int64, description: The revision to restore.}
        until: {type: integer, format: int64}
        content: {type: string, format: byte, description: "The document, or the value of a put."}
        name: {type: string, description: The name of the document's file.}
        format: {type: string, enum: [yaml, json, env, toml, ini, properties]}
        encoding: {type: string}
        document: {type: integer}
        strip_prefix: {type: string, format: byte}
        nested: {type: boolean}
        prune: {type: boolean}
    ExportRequest:
      type: object
      properties:
        prefix: {type: string, format: byte}
        keys: {type: array, items: {type: string, format: byte}}
        revision: {type: integer, format: int64}
        after: {type: string, format: byte}
        format: {type: string, enum: [yaml, json]}
        nested: {type: boolean}
    SyntaxRequest:
      type: object
      properties:
        key: {type: string, format: byte}
        value: {type: string, format: byte}
        format: {type: string, enum: [yaml, json, toml]}
    Login:
      type: object
      properties:
        name: {type: string}
        password: {type: string}
    Session:
      type: object
      properties:
        auth: {type: boolean}
        user: {type: string}
        roles: {type: array, items: {type: string}}
        console: {type: string}
        silent: {type: integer, format: int64}
        members: {type: integer, format: int64}
