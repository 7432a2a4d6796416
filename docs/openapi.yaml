# Generated from the server's routes by: go test -tags process ./test/docs -run TestOpenAPI -update
openapi: 3.0.3
info:
  description: Members and proxies serve all paths. A request without a body of its own also accepts its parameters as a form or a JSON object in the body. Unknown parameters are rejected.
  title: kvorum HTTP API
  version: "1"
servers:
  - url: http://127.0.0.1:2379/api/v1
security: [{}, {token: []}, {password: []}]
paths:
  /backups:
    get:
      operationId: listBackups
      tags: [cluster]
      summary: List the backups
      x-permission: ['role system:backup']
      x-consistency: local
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/Backups'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: startBackup
      tags: [cluster]
      summary: Make a backup
      x-permission: ['role system:backup']
      x-consistency: write
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/Backup'}}}
        default: {$ref: '#/components/responses/Error'}
  /backups/{id}/verify:
    post:
      operationId: verifyBackup
      tags: [cluster]
      summary: Verify a backup, and record any damage
      x-permission: ['role system:backup']
      x-consistency: local
      parameters:
        - {name: id, in: path, required: true, schema: {type: string}, description: 'ID of the backup, or of a file of changes.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/Backup'}}}
        default: {$ref: '#/components/responses/Error'}
  /backups/steps:
    get:
      operationId: getRestoreSteps
      tags: [cluster]
      summary: Read the steps that restore a backup
      x-permission: [any user]
      x-consistency: local
      parameters:
        - {name: revision, in: query, schema: {type: integer, format: int64}, description: 'The revision to restore; default: the newest.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/ProcedureRestore'}}}
        default: {$ref: '#/components/responses/Error'}
  /certificates:
    get:
      operationId: listCertificates
      tags: [cluster]
      summary: List the certificates of the connected clients
      x-permission: ['role system:monitor or system:backup']
      x-consistency: local
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/Certificates'}}}
        default: {$ref: '#/components/responses/Error'}
  /cluster:
    get:
      operationId: getCluster
      tags: [cluster]
      summary: Read the members, the health and the findings
      x-permission: [any user]
      x-consistency: diagnostic
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCluster'}}}
        default: {$ref: '#/components/responses/Error'}
  /deleted:
    get:
      operationId: deleted
      tags: [keys]
      summary: List deleted keys
      x-permission: [any user]
      x-consistency: linearizable
      parameters:
        - {name: prefix, in: query, schema: {type: string}, description: Key prefix.}
        - {name: text, in: query, schema: {type: string}, description: 'Part of the key, in any case.'}
        - {name: offset, in: query, schema: {type: integer, format: int64}, description: Entries to skip.}
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: 'Entries in the response, at most 1000.'}
        - {name: revision, in: query, schema: {type: integer, format: int64}, description: Revision to read; defaults to the latest.}
        - {name: hide_internal, in: query, schema: {type: boolean}, description: 'Omit the keys below /kvorum/, unless the prefix is there.'}
        - {name: Kvorum-Current, in: header, schema: {type: boolean}, description: 'If false, a member responds also without a quorum, and marks stale data.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/DeletedPage'}}}
        default: {$ref: '#/components/responses/Error'}
  /diff:
    get:
      operationId: diff
      tags: [keys]
      summary: List the keys that differ between two revisions
      x-permission: [any user]
      x-consistency: linearizable
      parameters:
        - {name: prefix, in: query, schema: {type: string}, description: Key prefix.}
        - {name: from, in: query, required: true, schema: {type: integer, format: int64}, description: Older revision.}
        - {name: to, in: query, schema: {type: integer, format: int64}, description: Defaults to the latest.}
        - {name: after, in: query, schema: {type: string}, description: The next field of the previous page.}
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: 'Entries in the response, at most 1000.'}
        - {name: full, in: query, schema: {type: boolean}, description: Do not truncate values at 64 KiB.}
        - {name: Kvorum-Current, in: header, schema: {type: boolean}, description: 'If false, a member responds also without a quorum, and marks stale data.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/DiffPage'}}}
        default: {$ref: '#/components/responses/Error'}
  /document:
    post:
      operationId: parseDocument
      tags: [keys]
      summary: Convert a document to keys, without storing them
      x-permission: [any user]
      x-consistency: none
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/DocumentRequest'}}}
      responses:
        "200":
          description: The keys in the JSON format of kvorum export, which file-formats.md describes.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {}}}
        default: {$ref: '#/components/responses/Error'}
  /events:
    get:
      operationId: getEvents
      tags: [cluster]
      summary: List the last events of the cluster
      x-permission: [any user]
      x-consistency: local
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/Events'}}}
        default: {$ref: '#/components/responses/Error'}
  /export:
    post:
      operationId: export
      tags: [keys]
      summary: Get a page of a folder as a document
      x-permission: [any user]
      x-consistency: linearizable
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/ExportRequest'}}}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/ExportPage'}}}
        default: {$ref: '#/components/responses/Error'}
  /fenced:
    delete:
      operationId: fencedDelete
      tags: [locks]
      summary: Delete a key while a token holds a lock
      x-permission: [read --lock NAME, write KEY]
      x-consistency: write
      parameters:
        - {name: key, in: query, required: true, schema: {type: string}, description: Key to change.}
        - {name: fence, in: query, required: true, schema: {type: string}, description: 'LOCK:TOKEN, the fence field of the grant.'}
        - {name: Idempotency-Key, in: header, schema: {type: string}, description: 'Unique text. Repetitions with it are not executed, and get the first outcome.'}
        - {name: Kvorum-Position, in: header, schema: {type: string}, description: Rejects an attempt that arrives after its Idempotency-Key may have been forgotten.}
        - {name: If-Match, in: header, schema: {type: string}, description: 'The key must have one of these ETags, or with * must exist.'}
        - {name: If-None-Match, in: header, schema: {type: string}, description: 'The key must have none of these ETags, or with * must not exist.'}
      responses:
        "200":
          description: The key was changed.
          headers:
            Kvorum-Idempotency: {schema: {type: string}, description: 'Present if the Idempotency-Key was honored: executed or repeated.'}
            Kvorum-Idempotency-Scope: {schema: {type: string}, description: 'Changes when the cluster forgets all Idempotency-Keys, as at a restore.'}
          content: {application/json: {schema: {$ref: '#/components/schemas/Written'}}}
        "412":
          description: The token does not hold the lock, or a condition is false.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: fencedPut
      tags: [locks]
      summary: Write a key while a token holds a lock
      x-permission: [read --lock NAME, write KEY]
      x-consistency: write
      parameters:
        - {name: key, in: query, required: true, schema: {type: string}, description: Key to change.}
        - {name: fence, in: query, required: true, schema: {type: string}, description: 'LOCK:TOKEN, the fence field of the grant.'}
        - {name: Idempotency-Key, in: header, schema: {type: string}, description: 'Unique text. Repetitions with it are not executed, and get the first outcome.'}
        - {name: Kvorum-Position, in: header, schema: {type: string}, description: Rejects an attempt that arrives after its Idempotency-Key may have been forgotten.}
        - {name: If-Match, in: header, schema: {type: string}, description: 'The key must have one of these ETags, or with * must exist.'}
        - {name: If-None-Match, in: header, schema: {type: string}, description: 'The key must have none of these ETags, or with * must not exist.'}
      requestBody:
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        "200":
          description: The key was changed.
          headers:
            Kvorum-Idempotency: {schema: {type: string}, description: 'Present if the Idempotency-Key was honored: executed or repeated.'}
            Kvorum-Idempotency-Scope: {schema: {type: string}, description: 'Changes when the cluster forgets all Idempotency-Keys, as at a restore.'}
          content: {application/json: {schema: {$ref: '#/components/schemas/Written'}}}
        "412":
          description: The token does not hold the lock, or a condition is false.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "413":
          $ref: '#/components/responses/TooLarge'
        default: {$ref: '#/components/responses/Error'}
  /findings:
    get:
      operationId: getFindings
      tags: [cluster]
      summary: List the findings about the services, queues, prefixes and users that the caller may see
      x-permission: [any user]
      x-consistency: diagnostic
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/Findings'}}}
        default: {$ref: '#/components/responses/Error'}
  /folder:
    get:
      operationId: getFolder
      tags: [keys]
      summary: Read a folder, or wait until it changes
      x-permission: [read /FOLDER/ --prefix]
      x-consistency: linearizable
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: Key prefix.}
        - {name: since, in: query, schema: {type: integer, format: int64}, description: Revision of the previous response; wait for a change.}
        - {name: wait, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: Maximum time to wait.}
        - {name: had_keys, in: query, schema: {type: boolean}, description: The folder had keys at the revision since. It helps to tell a lost store from a deletion.}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Revision: {schema: {type: integer, format: int64}, description: The value of since for the next request.}
          content: {application/json: {schema: {$ref: '#/components/schemas/Folder'}}}
        "409":
          description: The folder is empty because the store was replaced. Keep the last keys.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "413":
          description: The folder is larger than 16 MiB.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "429":
          description: The limit polled-ranges is reached.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: followFolder
      tags: [keys]
      summary: Report a machine's configuration, and wait until it must change
      x-permission: [read /FOLDER/ --prefix, read --releases /FOLDER/, readwrite --reports /FOLDER/]
      x-consistency: write
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: 'The folder, which ends with a slash.'}
        - {name: machine, in: query, required: true, schema: {type: string}, description: Name of the machine.}
        - {name: target, in: query, schema: {type: string}, description: Distinguishes the programs of one machine.}
        - {name: tag, in: query, schema: {type: array, items: {type: string}}, description: A tag by which a stage can select the machine.}
        - {name: version, in: query, schema: {type: string}, description: 'The version of the previous response. Without a failure, it confirms that content.'}
        - {name: failed, in: query, schema: {type: boolean}, description: The machine could not use that content.}
        - {name: error, in: query, schema: {type: string}, description: 'Why the machine could not use it. Unless it is empty, it implies failed.'}
        - {name: broken, in: query, schema: {type: boolean}, description: The failure occurred after the content was put into use. It implies failed.}
        - {name: process, in: query, schema: {type: string}, description: A random text that the program chooses at each start. It reveals processes that share a name.}
        - {name: stopping, in: query, schema: {type: boolean}, description: 'The program is stopping in order. Its report is withdrawn, and the request does not wait.'}
        - {name: wait, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: Maximum time to wait.}
        - {name: Kvorum-Process, in: header, schema: {type: string}, description: 'Identifies one of a service''s processes on a machine. A form with host, id, name, helper, group, parent and children.'}
        - {name: Prefer, in: header, schema: {type: string}, description: 'With return=minimal, an unchanged version has the status 204.'}
      responses:
        "200":
          description: The content that the machine must use.
          headers:
            Kvorum-Group: {schema: {type: string}, description: Present if the service has had several processes. Send it back as the field group.}
          content: {application/json: {schema: {$ref: '#/components/schemas/Configuration'}}}
        "204":
          description: 'With Prefer: the version has not changed.'
        "409":
          description: The folder lacks the keys of the version, and this store has never had them.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "413":
          description: The folder is larger than 16 MiB.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "429":
          description: The limit polled-ranges or a quota is reached.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /history:
    get:
      operationId: history
      tags: [keys]
      summary: List the versions of a key
      x-permission: [read KEY]
      x-consistency: linearizable
      parameters:
        - {name: key, in: query, required: true, schema: {type: string}, description: The key.}
        - {name: before, in: query, schema: {type: integer, format: int64}, description: Only versions before this revision.}
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: 'Entries in the response, at most 1000.'}
        - {name: full, in: query, schema: {type: boolean}, description: Do not truncate values at 64 KiB.}
        - {name: Kvorum-Current, in: header, schema: {type: boolean}, description: 'If false, a member responds also without a quorum, and marks stale data.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/VersionPage'}}}
        default: {$ref: '#/components/responses/Error'}
  /keys:
    get:
      operationId: listKeys
      tags: [keys]
      summary: List all keys below a prefix
      x-permission: [any user]
      x-consistency: linearizable
      parameters:
        - {name: prefix, in: query, schema: {type: string}, description: Key prefix.}
        - {name: offset, in: query, schema: {type: integer, format: int64}, description: Entries to skip.}
        - {name: around, in: query, schema: {type: string}, description: Return the page with this key.}
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: 'Entries in the response, at most 1000.'}
        - {name: preview, in: query, schema: {type: integer, format: int64}, description: 'Bytes of each value, at most 4096.'}
        - {name: revision, in: query, schema: {type: integer, format: int64}, description: Revision to read; defaults to the latest.}
        - {name: hide_internal, in: query, schema: {type: boolean}, description: 'Omit the keys below /kvorum/, unless the prefix is there.'}
        - {name: Kvorum-Current, in: header, schema: {type: boolean}, description: 'If false, a member responds also without a quorum, and marks stale data.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/KeyPage'}}}
        default: {$ref: '#/components/responses/Error'}
  /kv:
    delete:
      operationId: deleteKey
      tags: [keys]
      summary: Delete a key, if it exists
      x-permission: [write KEY]
      x-consistency: write
      parameters:
        - {name: key, in: query, required: true, schema: {type: string}, description: The key. Write any byte as %XX.}
        - {name: Idempotency-Key, in: header, schema: {type: string}, description: 'Unique text. Repetitions with it are not executed, and get the first outcome.'}
        - {name: Kvorum-Position, in: header, schema: {type: string}, description: Rejects an attempt that arrives after its Idempotency-Key may have been forgotten.}
        - {name: If-Match, in: header, schema: {type: string}, description: 'The key must have one of these ETags, or with * must exist.'}
        - {name: If-None-Match, in: header, schema: {type: string}, description: 'The key must have none of these ETags, or with * must not exist.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Idempotency: {schema: {type: string}, description: 'Present if the Idempotency-Key was honored: executed or repeated.'}
            Kvorum-Idempotency-Scope: {schema: {type: string}, description: 'Changes when the cluster forgets all Idempotency-Keys, as at a restore.'}
          content: {application/json: {schema: {$ref: '#/components/schemas/Deletion'}}}
        "412":
          description: A condition is false.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
    get:
      operationId: getKey
      tags: [keys]
      summary: Read the value of a key
      x-permission: [read KEY]
      x-consistency: linearizable
      parameters:
        - {name: key, in: query, required: true, schema: {type: string}, description: The key. Write any byte as %XX.}
        - {name: If-Match, in: header, schema: {type: string}, description: 'The key must have one of these ETags, or with * must exist.'}
        - {name: If-None-Match, in: header, schema: {type: string}, description: 'The key must have none of these ETags, or with * must not exist.'}
      responses:
        "200":
          description: The value.
          headers:
            ETag: {schema: {type: string}, description: Identifies this version of the key.}
            Kvorum-Revision: {schema: {type: integer, format: int64}, description: Revision of the last change of the key.}
          content: {application/octet-stream: {schema: {type: string, format: binary}}}
        "304":
          description: If-None-Match has the ETag.
        "404":
          description: There is no such key.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "412":
          description: A condition is false.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putKey
      tags: [keys]
      summary: Write the body as the value of a key
      x-permission: [write KEY]
      x-consistency: write
      parameters:
        - {name: key, in: query, required: true, schema: {type: string}, description: The key. Write any byte as %XX.}
        - {name: ttl, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: 'Time after which the key is deleted, unless it is written again.'}
        - {name: Idempotency-Key, in: header, schema: {type: string}, description: 'Unique text. Repetitions with it are not executed, and get the first outcome.'}
        - {name: Kvorum-Position, in: header, schema: {type: string}, description: Rejects an attempt that arrives after its Idempotency-Key may have been forgotten.}
        - {name: If-Match, in: header, schema: {type: string}, description: 'The key must have one of these ETags, or with * must exist.'}
        - {name: If-None-Match, in: header, schema: {type: string}, description: 'The key must have none of these ETags, or with * must not exist.'}
      requestBody:
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        "200":
          description: Success.
          headers:
            ETag: {schema: {type: string}, description: Identifies this version of the key.}
            Kvorum-Idempotency: {schema: {type: string}, description: 'Present if the Idempotency-Key was honored: executed or repeated.'}
            Kvorum-Idempotency-Scope: {schema: {type: string}, description: 'Changes when the cluster forgets all Idempotency-Keys, as at a restore.'}
          content: {application/json: {schema: {$ref: '#/components/schemas/Written'}}}
        "412":
          description: A condition is false.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "413":
          description: The request is too large.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "429":
          description: A quota is reached.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /leases:
    get:
      operationId: listLeases
      tags: [keys]
      summary: Search the leases whose keys the caller may read
      x-permission: [any user]
      x-consistency: linearizable
      parameters:
        - {name: text, in: query, schema: {type: string}, description: 'Part of a hexadecimal ID or of an attached key, in any case.'}
        - {name: id, in: query, schema: {type: string}, description: Only the lease with this hexadecimal ID.}
        - {name: offset, in: query, schema: {type: integer, format: int64}, description: Leases to skip.}
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: 'Leases in the response, at most 1000.'}
        - {name: Kvorum-Current, in: header, schema: {type: boolean}, description: 'If false, a member responds also without a quorum, and marks stale data.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/LeasePage'}}}
        default: {$ref: '#/components/responses/Error'}
  /leases/{id}:
    delete:
      operationId: revokeLease
      tags: [keys]
      summary: Revoke a lease, unless its keys have changed
      x-permission: [any user]
      x-consistency: write
      parameters:
        - {name: id, in: path, required: true, schema: {type: string}, description: Hexadecimal ID.}
        - {name: digest, in: query, required: true, schema: {type: string}, description: The field digest of the lease.}
      responses:
        "200":
          description: The revoked lease.
          content: {application/json: {schema: {$ref: '#/components/schemas/Lease'}}}
        "403":
          description: The caller may not read and write all of its keys.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "404":
          description: There is no such lease.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "409":
          description: Its keys have changed.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /locks:
    get:
      operationId: listLocks
      tags: [locks]
      summary: List the locks and elections in use
      x-permission: [any user]
      x-consistency: linearizable
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/LockListing'}}}
        default: {$ref: '#/components/responses/Error'}
  /locks/{name}:
    get:
      operationId: getLock
      tags: [locks]
      summary: Read a lock, or wait until its holders change
      x-permission: [read --lock NAME]
      x-consistency: linearizable
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the lock. Write a slash as %2F.}
        - {name: since, in: query, schema: {type: integer, format: int64}, description: Revision of the previous response; wait for a change.}
        - {name: wait, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: Maximum time to wait.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/Lock'}}}
        "429":
          description: The limit lock-waiters or a quota is reached.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: acquireLock
      tags: [locks]
      summary: Acquire a lock, or campaign in an election
      x-permission: [readwrite --lock NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the lock. Write a slash as %2F.}
        - {name: ttl, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: Default 10 s.}
        - {name: wait, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: Maximum time to wait.}
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: Number of holders; default 1.}
        - {name: owner, in: query, schema: {type: string}, description: Describes the client.}
        - {name: value, in: query, schema: {type: string}, description: Proposal in an election.}
        - {name: ticket, in: query, schema: {type: string}, description: Unique string of 16 bytes or more. A retry with it keeps its place in line.}
      responses:
        "200":
          description: The client holds the lock.
          content: {application/json: {schema: {$ref: '#/components/schemas/LockGranted'}}}
        "409":
          description: Others hold the lock, or use another limit.
          content: {application/json: {schema: {$ref: '#/components/schemas/LockConflict'}}}
        "410":
          description: The place in line was lost.
          content: {application/json: {schema: {$ref: '#/components/schemas/LockConflict'}}}
        "413":
          $ref: '#/components/responses/TooLarge'
        "429":
          description: The limit lock-waiters or a quota is reached.
          content: {application/json: {schema: {$ref: '#/components/schemas/LockConflict'}}}
        default: {$ref: '#/components/responses/Error'}
  /locks/{name}/{id}:
    delete:
      operationId: releaseLock
      tags: [locks]
      summary: Release a lock, or stop waiting for it
      x-permission: [readwrite --lock NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the lock. Write a slash as %2F.}
        - {name: id, in: path, required: true, schema: {type: string}, description: ID from the response that granted the lock.}
      responses:
        "204":
          description: Released.
        "410":
          description: The lock was lost.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: renewLock
      tags: [locks]
      summary: Renew a lock
      x-permission: [readwrite --lock NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the lock. Write a slash as %2F.}
        - {name: id, in: path, required: true, schema: {type: string}, description: ID from the response that granted the lock.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/LockGranted'}}}
        "409":
          description: The client is still waiting.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "410":
          description: The lock was lost.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /ls:
    get:
      operationId: ls
      tags: [keys]
      summary: List one level of keys and folders
      x-permission: [any user]
      x-consistency: linearizable
      parameters:
        - {name: prefix, in: query, schema: {type: string}, description: Key prefix.}
        - {name: offset, in: query, schema: {type: integer, format: int64}, description: Entries to skip.}
        - {name: around, in: query, schema: {type: string}, description: Return the page with this key.}
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: 'Entries in the response, at most 1000.'}
        - {name: revision, in: query, schema: {type: integer, format: int64}, description: Revision to read; defaults to the latest.}
        - {name: hide_internal, in: query, schema: {type: boolean}, description: 'Omit the keys below /kvorum/, unless the prefix is there.'}
        - {name: Kvorum-Current, in: header, schema: {type: boolean}, description: 'If false, a member responds also without a quorum, and marks stale data.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/KeyPage'}}}
        default: {$ref: '#/components/responses/Error'}
  /machines:
    get:
      operationId: listMachines
      tags: [services]
      summary: List the machines that run sync with --report
      x-permission: [read --reports /FOLDER/]
      x-consistency: linearizable
      parameters:
        - {name: prefix, in: query, schema: {type: string}, description: Only machines that follow a key with this prefix.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/MachinesListing'}}}
        default: {$ref: '#/components/responses/Error'}
  /member:
    get:
      operationId: getMember
      tags: [cluster]
      summary: Read the settings and last log lines of the member
      x-permission: ['role system:monitor or system:backup']
      x-consistency: diagnostic
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/MemberDetails'}}}
        default: {$ref: '#/components/responses/Error'}
  /openapi.yaml:
    get:
      operationId: getDescription
      tags: [cluster]
      summary: Read this description
      x-permission: [none]
      x-consistency: diagnostic
      responses:
        "200":
          description: Success.
          content: {application/yaml: {schema: {type: string}}}
        default: {$ref: '#/components/responses/Error'}
  /password:
    post:
      operationId: changePassword
      tags: [session]
      summary: Change your own password, which invalidates your tokens
      x-permission: [any user]
      x-consistency: write
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/PasswordChange'}}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/PasswordChanged'}}}
        default: {$ref: '#/components/responses/Error'}
  /plan:
    post:
      operationId: plan
      tags: [keys]
      summary: Compute the guarded transactions of a change, without executing them
      x-permission: [any user]
      x-consistency: linearizable
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/PlanRequest'}}}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/Plan'}}}
        default: {$ref: '#/components/responses/Error'}
  /queues:
    get:
      operationId: listQueues
      tags: [queues]
      summary: List the queues
      x-permission: [any user]
      x-consistency: linearizable
      parameters:
        - {name: after, in: query, schema: {type: string}, description: 'The last name of the previous page, if that was not complete.'}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueListing'}}}
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}:
    delete:
      operationId: deleteQueue
      tags: [queues]
      summary: Delete a queue with all its jobs, page by page
      x-permission: [readwrite --queue NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueCount'}}}
        "404":
          description: There is no such queue.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
    get:
      operationId: getQueue
      tags: [queues]
      summary: Read the statistics of a queue
      x-permission: [read --queue NAME]
      x-consistency: linearizable
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueInfo'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: enqueue
      tags: [queues]
      summary: Add a job
      x-permission: [readwrite --queue NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: delay, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: Time before the job can be taken.}
        - {name: attempts, in: query, schema: {type: integer, format: int64}, description: Attempts after which the job is dead; default 18.}
        - {name: max_length, in: query, schema: {type: integer, format: int64}, description: Reject it if the queue has this many jobs.}
        - {name: id, in: query, schema: {type: string}, description: Deduplication ID.}
        - {name: id_ttl, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: How long that ID is remembered; default 10 minutes.}
        - {name: Idempotency-Key, in: header, schema: {type: string}, description: 'Unique text. Repetitions with it are not executed, and get the first outcome.'}
        - {name: Kvorum-Position, in: header, schema: {type: string}, description: Rejects an attempt that arrives after its Idempotency-Key may have been forgotten.}
      requestBody:
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        "200":
          description: An earlier request with this id or Idempotency-Key has added it.
          headers:
            Kvorum-Idempotency: {schema: {type: string}, description: 'Present if the Idempotency-Key was honored: executed or repeated.'}
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueAdded'}}}
        "201":
          description: The job was added.
          headers:
            Kvorum-Idempotency: {schema: {type: string}, description: 'Present if the Idempotency-Key was honored: executed or repeated.'}
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueAdded'}}}
        "413":
          description: The job is larger than 256 KiB.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "429":
          description: The limit queue-length or a quota is reached.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "507":
          description: The store is almost full.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}/claims:
    get:
      operationId: listClaims
      tags: [queues]
      summary: List the claimed jobs
      x-permission: [read --queue NAME]
      x-consistency: linearizable
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: after, in: query, schema: {type: integer, format: int64}, description: The next field of the previous page.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueuePage'}}}
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}/claims/{receipt}:
    delete:
      operationId: acknowledge
      tags: [queues]
      summary: Acknowledge a job
      x-permission: [readwrite --queue NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: receipt, in: path, required: true, schema: {type: string}, description: The Kvorum-Receipt header of the take response.}
      responses:
        "204":
          description: The job is done.
        "410":
          description: The claim has expired or ended.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: renewClaim
      tags: [queues]
      summary: Renew a claim
      x-permission: [readwrite --queue NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: receipt, in: path, required: true, schema: {type: string}, description: The Kvorum-Receipt header of the take response.}
        - {name: ttl, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: Defaults to the TTL with which the job was taken.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueRenewed'}}}
        "410":
          description: The claim has expired or ended.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "413":
          $ref: '#/components/responses/TooLarge'
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}/claims/{receipt}/release:
    post:
      operationId: releaseJob
      tags: [queues]
      summary: Release a job after a failure
      x-permission: [readwrite --queue NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: receipt, in: path, required: true, schema: {type: string}, description: The Kvorum-Receipt header of the take response.}
        - {name: delay, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: Time before the retry; the default doubles with each attempt.}
        - {name: error, in: query, schema: {type: string}, description: Why the attempt has failed.}
        - {name: interrupted, in: query, schema: {type: boolean}, description: 'The job is not at fault: the attempt does not count, and the default delay is 0.'}
        - {name: permanent, in: query, schema: {type: boolean}, description: 'No further attempt can succeed: the job is dead at once.'}
        - {name: Kvorum-Streak, in: header, schema: {type: string}, description: 'The text new after a start or a success, and otherwise this header of the last response.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Pause-Ms: {schema: {type: integer, format: int64}, description: 'The worker seems to be broken, and should wait this long before its next take.'}
            Kvorum-Streak: {schema: {type: string}, description: Describes the worker's failures since its last success.}
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueReleased'}}}
        "410":
          description: The claim has expired or ended.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "413":
          $ref: '#/components/responses/TooLarge'
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}/dead:
    delete:
      operationId: discardAll
      tags: [queues]
      summary: Delete all dead jobs
      x-permission: [readwrite --queue NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: revision, in: query, schema: {type: integer, format: int64}, description: The revision field of the list of dead jobs. Refuse if they have changed since.}
        - {name: count, in: query, schema: {type: integer, format: int64}, description: The remaining field of the first page of that list. Required with revision.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueCount'}}}
        "409":
          description: The jobs have changed since that revision.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
    get:
      operationId: listDead
      tags: [queues]
      summary: List the dead jobs
      x-permission: [read --queue NAME]
      x-consistency: linearizable
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: after, in: query, schema: {type: integer, format: int64}, description: The next field of the previous page.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueuePage'}}}
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}/dead/{id}:
    delete:
      operationId: discard
      tags: [queues]
      summary: Delete a dead job
      x-permission: [readwrite --queue NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: id, in: path, required: true, schema: {type: integer, format: int64}, description: ID of the job.}
        - {name: revision, in: query, schema: {type: integer, format: int64}, description: The revision field of the list of dead jobs. Refuse if they have changed since.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueCount'}}}
        "404":
          description: There is no such dead job.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "409":
          description: The jobs have changed since that revision.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}/delayed:
    get:
      operationId: listDelayed
      tags: [queues]
      summary: List the delayed jobs
      x-permission: [read --queue NAME]
      x-consistency: linearizable
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: after, in: query, schema: {type: integer, format: int64}, description: The next field of the previous page.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueuePage'}}}
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}/jobs:
    post:
      operationId: enqueueBatch
      tags: [queues]
      summary: Add many jobs
      x-permission: [readwrite --queue NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: Idempotency-Key, in: header, schema: {type: string}, description: 'Unique text. Repetitions with it are not executed, and get the first outcome.'}
        - {name: Kvorum-Position, in: header, schema: {type: string}, description: Rejects an attempt that arrives after its Idempotency-Key may have been forgotten.}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/QueueBatchRequest'}}}
      responses:
        "200":
          description: The result of each job. Some may have been refused.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueBatchResponse'}}}
        "413":
          description: There are more than 500 jobs, or more than 512 KiB.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "429":
          description: A quota is reached.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "507":
          description: The store is full.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}/jobs/{id}:
    delete:
      operationId: cancelJob
      tags: [queues]
      summary: Delete a waiting or delayed job
      x-permission: [readwrite --queue NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: id, in: path, required: true, schema: {type: integer, format: int64}, description: ID of the job.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueCount'}}}
        "404":
          description: There is no such job.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "409":
          description: The job is claimed or dead.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
    get:
      operationId: getJob
      tags: [queues]
      summary: Read the payload of a job
      x-permission: [read --queue NAME]
      x-consistency: linearizable
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: id, in: path, required: true, schema: {type: integer, format: int64}, description: ID of the job.}
      responses:
        "200":
          description: Success.
          content: {application/octet-stream: {schema: {type: string, format: binary}}}
        "404":
          description: There is no such job.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}/retry:
    post:
      operationId: retryAll
      tags: [queues]
      summary: Retry all dead jobs
      x-permission: [readwrite --queue NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: revision, in: query, schema: {type: integer, format: int64}, description: The revision field of the list of dead jobs. Refuse if they have changed since.}
        - {name: count, in: query, schema: {type: integer, format: int64}, description: The remaining field of the first page of that list. Required with revision.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueCount'}}}
        "409":
          description: The jobs have changed since that revision.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "413":
          $ref: '#/components/responses/TooLarge'
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}/retry/{id}:
    post:
      operationId: retry
      tags: [queues]
      summary: Retry a dead job
      x-permission: [readwrite --queue NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: id, in: path, required: true, schema: {type: integer, format: int64}, description: ID of the job.}
        - {name: revision, in: query, schema: {type: integer, format: int64}, description: The revision field of the list of dead jobs. Refuse if they have changed since.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueCount'}}}
        "404":
          description: There is no such dead job.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "409":
          description: The jobs have changed since that revision.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "413":
          $ref: '#/components/responses/TooLarge'
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}/take:
    post:
      operationId: take
      tags: [queues]
      summary: Claim the oldest waiting job
      x-permission: [readwrite --queue NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: ttl, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: TTL of the claim; default 30 s.}
        - {name: wait, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: Maximum time to wait.}
        - {name: worker, in: query, schema: {type: string}, description: Describes the client.}
        - {name: Idempotency-Key, in: header, schema: {type: string}, description: 'Unique text. A repetition with it gets the same claim, unless that has ended.'}
      responses:
        "200":
          description: The job.
          headers:
            Kvorum-Attempt: {schema: {type: integer, format: int64}, description: Counts from 1.}
            Kvorum-Idempotency: {schema: {type: string}, description: 'Present if the Idempotency-Key was honored: executed or repeated.'}
            Kvorum-Job: {schema: {type: integer, format: int64}, description: ID of the job.}
            Kvorum-Receipt: {schema: {type: string}, description: Identifies the claim.}
            Kvorum-Waited-Ms: {schema: {type: integer, format: int64}, description: The TTL began no earlier than this long after the request.}
          content: {application/octet-stream: {schema: {type: string, format: binary}}}
        "204":
          description: No job is waiting.
        "413":
          $ref: '#/components/responses/TooLarge'
        "429":
          description: A quota is reached.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /queues/{name}/waiting:
    get:
      operationId: listWaiting
      tags: [queues]
      summary: List the waiting jobs
      x-permission: [read --queue NAME]
      x-consistency: linearizable
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the queue.}
        - {name: after, in: query, schema: {type: integer, format: int64}, description: The next field of the previous page.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/QueuePage'}}}
        default: {$ref: '#/components/responses/Error'}
  /quotas:
    get:
      operationId: listQuotas
      tags: [cluster]
      summary: List quotas with their usage, and suspended users
      x-permission: [any user]
      x-consistency: linearizable
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/Quotas'}}}
        default: {$ref: '#/components/responses/Error'}
  /quotas/prefix:
    delete:
      operationId: deletePrefixQuota
      tags: [cluster]
      summary: Delete the quota of a prefix
      x-permission: [role root]
      x-consistency: write
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: The prefix.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/Quotas'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: setPrefixQuota
      tags: [cluster]
      summary: Set the quota of a prefix
      x-permission: [role root]
      x-consistency: write
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: The prefix.}
        - {name: bytes, in: query, schema: {type: integer, format: int64}, description: The limit; 0 removes it.}
        - {name: keys, in: query, schema: {type: integer, format: int64}, description: The limit; 0 removes it.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/Quotas'}}}
        default: {$ref: '#/components/responses/Error'}
  /quotas/user:
    delete:
      operationId: deleteUserQuota
      tags: [cluster]
      summary: Delete the quota of a user
      x-permission: [role root]
      x-consistency: write
      parameters:
        - {name: user, in: query, required: true, schema: {type: string}, description: The user.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/Quotas'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: setUserQuota
      tags: [cluster]
      summary: Set the quota of a user
      x-permission: [role root]
      x-consistency: write
      parameters:
        - {name: user, in: query, required: true, schema: {type: string}, description: The user.}
        - {name: leases, in: query, schema: {type: integer, format: int64}, description: The limit; 0 removes it.}
        - {name: watchers, in: query, schema: {type: integer, format: int64}, description: The limit; 0 removes it.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/Quotas'}}}
        default: {$ref: '#/components/responses/Error'}
  /rare:
    get:
      operationId: rare
      tags: [keys]
      summary: List the last changes of keys that seldom change
      x-permission: [any user]
      x-consistency: linearizable
      parameters:
        - {name: prefix, in: query, schema: {type: string}, description: Key prefix.}
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: 'Entries in the response, at most 100.'}
        - {name: Kvorum-Current, in: header, schema: {type: boolean}, description: 'If false, a member responds also without a quorum, and marks stale data.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/RareChanges'}}}
        default: {$ref: '#/components/responses/Error'}
  /releases:
    get:
      operationId: listReleases
      tags: [releases]
      summary: List a folder's releases and its running rollout
      x-permission: [read --releases /FOLDER/, read /FOLDER/ --prefix]
      x-consistency: linearizable
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: 'The folder, which ends with a slash.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/ReleaseOverview'}}}
        default: {$ref: '#/components/responses/Error'}
  /releases/abort:
    post:
      operationId: abortRollout
      tags: [releases]
      summary: Withdraw the candidate of the running rollout
      x-permission: [readwrite --releases /FOLDER/, readwrite /FOLDER/ --prefix]
      x-consistency: write
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: 'The folder, which ends with a slash.'}
        - {name: release, in: query, schema: {type: integer, format: int64}, description: Proceed only if this release is being rolled out.}
      responses:
        "200":
          description: The withdrawn release.
          content: {application/json: {schema: {$ref: '#/components/schemas/ReleaseWithdrawal'}}}
        "409":
          description: No such rollout is running.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /releases/approve:
    post:
      operationId: approveStage
      tags: [releases]
      summary: Let the running rollout pass its manual stage
      x-permission: [readwrite --releases /FOLDER/, readwrite /FOLDER/ --prefix]
      x-consistency: write
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: 'The folder, which ends with a slash.'}
        - {name: release, in: query, schema: {type: integer, format: int64}, description: Proceed only if this release is being rolled out.}
        - {name: stage, in: query, schema: {type: integer, format: int64}, description: Proceed only if the rollout is in this stage.}
      responses:
        "200":
          description: The approved stage.
          content: {application/json: {schema: {$ref: '#/components/schemas/ReleaseApproved'}}}
        "409":
          description: No such stage is waiting for approval.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /releases/diff:
    get:
      operationId: compareReleases
      tags: [releases]
      summary: Compare two releases
      x-permission: [read --releases /FOLDER/, read /FOLDER/ --prefix]
      x-consistency: linearizable
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: 'The folder, which ends with a slash.'}
        - {name: from, in: query, schema: {type: integer, format: int64}, description: 'A release, or 0 for an empty folder. Default: the folder as it is.'}
        - {name: to, in: query, schema: {type: integer, format: int64}, description: As for from.}
      responses:
        "200":
          description: The differences.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/ReleaseComparison'}}}
        "404":
          description: There is no such release.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /releases/edit:
    post:
      operationId: releaseEdit
      tags: [releases]
      summary: Change keys with a release
      x-permission: [readwrite --releases /FOLDER/, readwrite /FOLDER/ --prefix]
      x-consistency: write
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: 'The folder, which ends with a slash.'}
        - {name: stages, in: query, schema: {type: string}, description: 'Such as 1:manual,100%, or none. Default: the folder''s own. The member runs them after it has responded.'}
        - {name: tolerate, in: query, schema: {type: string}, description: 'How many selected machines may leave or fall silent after the first stage, such as 2 or 5%.'}
        - {name: validate, in: query, schema: {type: boolean}, description: 'Reject a .json, .yaml or .toml value that does not parse. Default: true.'}
        - {name: repeat, in: query, schema: {type: integer, format: int64}, description: 'Ignore the body, and repeat this interrupted release, by default with its stages.'}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/HttpapiEdit'}}}
      responses:
        "200":
          description: The new release.
          content: {application/json: {schema: {$ref: '#/components/schemas/ReleaseResult'}}}
        "409":
          description: A rollout is running, the key has changed, a stage has no machine, or the changes have failed in a rollout and stages is missing.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "429":
          description: The member runs too many rollouts.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /releases/folders:
    get:
      operationId: listReleaseFolders
      tags: [releases]
      summary: List the folders with releases
      x-permission: [any user]
      x-consistency: linearizable
      parameters:
        - {name: prefix, in: query, schema: {type: string}, description: Only folders that begin with this prefix.}
        - {name: Kvorum-Current, in: header, schema: {type: boolean}, description: 'If false, a member responds also without a quorum, and marks stale data.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/ReleaseFolders'}}}
        default: {$ref: '#/components/responses/Error'}
  /releases/forecast:
    post:
      operationId: forecastRelease
      tags: [releases]
      summary: Find the machines of each stage of an edit, or a rollout in which it has failed
      x-permission: [read --releases /FOLDER/, read /FOLDER/ --prefix]
      x-consistency: linearizable
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: 'The folder, which ends with a slash.'}
        - {name: stages, in: query, schema: {type: string}, description: As for an edit.}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/HttpapiEdit'}}}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/ReleaseForecast'}}}
        default: {$ref: '#/components/responses/Error'}
  /releases/owner:
    get:
      operationId: getReleaseOwner
      tags: [releases]
      summary: Find the folder whose releases contain a key
      x-permission: [write KEY]
      x-consistency: linearizable
      parameters:
        - {name: key, in: query, required: true, schema: {type: string}, description: A key that the caller may write.}
        - {name: machines, in: query, schema: {type: boolean}, description: 'If no machine follows that folder, return one that machines follow, even without releases.'}
        - {name: Kvorum-Current, in: header, schema: {type: boolean}, description: 'If false, a member responds also without a quorum, and marks stale data.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/ReleaseOwner'}}}
        default: {$ref: '#/components/responses/Error'}
  /releases/rollback:
    post:
      operationId: rollBackRelease
      tags: [releases]
      summary: Publish an earlier release again
      x-permission: [readwrite --releases /FOLDER/, readwrite /FOLDER/ --prefix]
      x-consistency: write
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: 'The folder, which ends with a slash.'}
        - {name: to, in: query, schema: {type: integer, format: int64}, description: 'The release to restore. Default: the previous one. It is required after drift, and after a rollback.'}
        - {name: current, in: query, schema: {type: integer, format: int64}, description: Proceed only if this is the current release.}
        - {name: message, in: query, schema: {type: string}, description: The reason.}
      responses:
        "200":
          description: The new release.
          content: {application/json: {schema: {$ref: '#/components/schemas/ReleaseResult'}}}
        "409":
          description: A rollout is running, the folder has changed, or the parameter to is required.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /releases/stages:
    put:
      operationId: setFolderStages
      tags: [releases]
      summary: Set or remove a folder's own stages
      x-permission: [readwrite --releases /FOLDER/]
      x-consistency: write
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string}, description: 'The folder, which ends with a slash.'}
        - {name: stages, in: query, required: true, schema: {type: string}, description: 'Such as 1:manual,100%. The value none removes them.'}
        - {name: tolerate, in: query, schema: {type: string}, description: 'How many selected machines may leave or fall silent after the first stage, such as 2 or 5%.'}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/ReleaseFolderStages'}}}
        default: {$ref: '#/components/responses/Error'}
  /revision:
    get:
      operationId: revision
      tags: [keys]
      summary: Find the revision at a time, or the time of a revision
      x-permission: [any user]
      x-consistency: linearizable
      parameters:
        - {name: at, in: query, schema: {type: string}, description: 'RFC 3339, or a duration before now.'}
        - {name: of, in: query, schema: {type: integer, format: int64}, description: A revision.}
        - {name: Kvorum-Current, in: header, schema: {type: boolean}, description: 'If false, a member responds also without a quorum, and marks stale data.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/Moment'}}}
        default: {$ref: '#/components/responses/Error'}
  /revocations:
    get:
      operationId: listRevocations
      tags: [cluster]
      summary: List revoked client certificates; the list is null if If-None-Match has its ETag
      x-permission: [none]
      x-consistency: linearizable
      responses:
        "200":
          description: Success.
          headers:
            ETag: {schema: {type: string}, description: Identifies the list.}
          content: {application/json: {schema: {$ref: '#/components/schemas/CertificateRevocationList'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: revokeCertificate
      tags: [cluster]
      summary: Revoke a client certificate by its hexadecimal serial number
      x-permission: [role root]
      x-consistency: write
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/CertificateRevocation'}}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/CertificateRevocation'}}}
        default: {$ref: '#/components/responses/Error'}
  /revocations/{serial}:
    delete:
      operationId: undoRevocation
      tags: [cluster]
      summary: Accept a revoked certificate again
      x-permission: [role root]
      x-consistency: write
      parameters:
        - {name: serial, in: path, required: true, schema: {type: string}, description: Hexadecimal serial number.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/CertificateRevocationList'}}}
        default: {$ref: '#/components/responses/Error'}
  /samples:
    get:
      operationId: getSamples
      tags: [cluster]
      summary: Read the traffic and latencies of the last minutes
      x-permission: [any user]
      x-consistency: local
      parameters:
        - {name: since, in: query, schema: {type: string, format: date-time}, description: The end field of the previous response.}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/Samples'}}}
        default: {$ref: '#/components/responses/Error'}
  /scrub:
    get:
      operationId: getScrub
      tags: [cluster]
      summary: Get the state of the last scrub on each member
      x-permission: [role root]
      x-consistency: local
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/Scrubs'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: startScrub
      tags: [cluster]
      summary: Start to remove deleted and compacted values from the files of all members
      x-permission: [role root]
      x-consistency: write
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/StartedScrub'}}}
        default: {$ref: '#/components/responses/Error'}
  /search:
    get:
      operationId: search
      tags: [keys]
      summary: Search names and values
      x-permission: [any user]
      x-consistency: linearizable
      parameters:
        - {name: prefix, in: query, schema: {type: string}, description: Key prefix.}
        - {name: text, in: query, required: true, schema: {type: string}, description: Text to find.}
        - {name: ignore_case, in: query, schema: {type: boolean}, description: Match letters in any case.}
        - {name: after, in: query, schema: {type: string}, description: The next field of the previous page.}
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: 'Entries in the response, at most 1000.'}
        - {name: revision, in: query, schema: {type: integer, format: int64}, description: Revision to read; defaults to the latest.}
        - {name: hide_internal, in: query, schema: {type: boolean}, description: 'Omit the keys below /kvorum/, unless the prefix is there.'}
        - {name: Kvorum-Current, in: header, schema: {type: boolean}, description: 'If false, a member responds also without a quorum, and marks stale data.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/SearchPage'}}}
        default: {$ref: '#/components/responses/Error'}
  /services:
    get:
      operationId: listServices
      tags: [services]
      summary: List the services
      x-permission: [any user]
      x-consistency: cached
      parameters:
        - {name: since, in: query, schema: {type: integer, format: int64}, description: Revision of the previous response; wait for a change.}
        - {name: wait, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: Maximum time to wait.}
        - {name: format, in: query, schema: {type: string}, description: json or prometheus.}
        - {name: tag, in: query, schema: {type: array, items: {type: string}}, description: Only instances with all these tags.}
      responses:
        "200":
          description: The response for format=json.
          headers:
            Kvorum-Revision: {schema: {type: integer, format: int64}, description: The value of since for the next request.}
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: 'The age of a stale list, in seconds.'}
          content: {application/json: {schema: {$ref: '#/components/schemas/ServicesSummaryList'}}}
        "429":
          description: The limit polled-ranges is reached.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /services/{name}:
    get:
      operationId: getService
      tags: [services]
      summary: List the instances of a service
      x-permission: [read --service NAME]
      x-consistency: cached
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the service.}
        - {name: since, in: query, schema: {type: integer, format: int64}, description: Revision of the previous response; wait for a change.}
        - {name: wait, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: Maximum time to wait.}
        - {name: format, in: query, schema: {type: string}, description: 'json, text or prometheus.'}
        - {name: tag, in: query, schema: {type: array, items: {type: string}}, description: Only instances with all these tags.}
        - {name: all, in: query, schema: {type: boolean}, description: Include instances that get no traffic.}
      responses:
        "200":
          description: The response for format=json.
          headers:
            Kvorum-Revision: {schema: {type: integer, format: int64}, description: The value of since for the next request.}
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: 'The age of a stale list, in seconds.'}
          content: {application/json: {schema: {$ref: '#/components/schemas/ServicesInstanceList'}}}
        "429":
          description: The limit polled-ranges is reached.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
  /services/{name}/{id}:
    delete:
      operationId: deregister
      tags: [services]
      summary: Remove an instance
      x-permission: [readwrite --service NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the service.}
        - {name: id, in: path, required: true, schema: {type: string}, description: ID of the instance.}
        - {name: Kvorum-Process, in: header, schema: {type: string}, description: 'Identifies one of a service''s processes on a machine. A form with host, id, name, helper, group, parent and children.'}
      responses:
        "204":
          description: Success.
        "409":
          description: Another program has written the key.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: register
      tags: [services]
      summary: Register an instance, or send its heartbeat
      x-permission: [readwrite --service NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the service.}
        - {name: id, in: path, required: true, schema: {type: string}, description: ID of the instance.}
        - {name: addr, in: query, schema: {type: string}, description: 'HOST:PORT.'}
        - {name: ttl, in: query, schema: {$ref: '#/components/schemas/Duration'}, description: Default 10 s.}
        - {name: weight, in: query, schema: {type: integer, format: int64}, description: Default 100.}
        - {name: tag, in: query, schema: {type: array, items: {type: string}}, description: Tags.}
        - {name: tags, in: query, schema: {type: array, items: {type: string}}, description: 'The same as tag, under the name that responses use.'}
        - {name: meta, in: query, schema: {type: array, items: {type: string}}, description: KEY=VALUE.}
        - {name: note, in: query, schema: {type: string}, description: Status text.}
        - {name: owner, in: query, schema: {type: string}, description: Describes the client.}
        - {name: failed, in: query, schema: {type: boolean}, description: The instance should get no traffic.}
        - {name: failing, in: query, schema: {type: string}, description: 'Why the instance should get no traffic. Unless it is empty, it implies failed.'}
        - {name: Kvorum-Process, in: header, schema: {type: string}, description: 'Identifies one of a service''s processes on a machine. A form with host, id, name, helper, group, parent and children.'}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Group: {schema: {type: string}, description: Present if the service has had several processes. Send it back as the field group.}
          content: {application/json: {schema: {$ref: '#/components/schemas/ServicesResult'}}}
        "409":
          description: Another program has written the key.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "413":
          $ref: '#/components/responses/TooLarge'
        default: {$ref: '#/components/responses/Error'}
  /services/{name}/{id}/drain:
    delete:
      operationId: undrain
      tags: [services]
      summary: Return a drained instance to traffic
      x-permission: [readwrite --service NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the service.}
        - {name: id, in: path, required: true, schema: {type: string}, description: ID of the instance.}
      responses:
        "204":
          description: Success.
        "409":
          description: Another program has written the key.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: drain
      tags: [services]
      summary: Take an instance out of traffic
      x-permission: [readwrite --service NAME]
      x-consistency: write
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: Name of the service.}
        - {name: id, in: path, required: true, schema: {type: string}, description: ID of the instance.}
        - {name: reason, in: query, schema: {type: string}, description: For operators.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/ServicesResult'}}}
        "404":
          description: There is no such instance.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "409":
          description: Another program has written the key.
          content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
        "413":
          $ref: '#/components/responses/TooLarge'
        default: {$ref: '#/components/responses/Error'}
  /session:
    delete:
      operationId: logout
      tags: [session]
      summary: End the session
      x-permission: [none]
      x-consistency: none
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/Session'}}}
        default: {$ref: '#/components/responses/Error'}
    get:
      operationId: getSession
      tags: [session]
      summary: Read the user of the request
      x-permission: [none]
      x-consistency: diagnostic
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/Session'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: login
      tags: [session]
      summary: Log in, and receive a token and a cookie
      x-permission: [none]
      x-consistency: linearizable
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/Login'}}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/Session'}}}
        default: {$ref: '#/components/responses/Error'}
  /slow:
    get:
      operationId: getSlow
      tags: [cluster]
      summary: List the slowest writes of the last hour
      x-permission: [any user]
      x-consistency: local
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/SlowWrites'}}}
        default: {$ref: '#/components/responses/Error'}
  /suspensions:
    delete:
      operationId: resume
      tags: [cluster]
      summary: Resume a user
      x-permission: [role root]
      x-consistency: write
      parameters:
        - {name: user, in: query, required: true, schema: {type: string}, description: The user.}
        - {name: old_certificates, in: query, schema: {type: boolean}, description: Accept certificates from before a deletion. It needs a value.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/Quotas'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: suspend
      tags: [cluster]
      summary: Suspend a user
      x-permission: [role root]
      x-consistency: write
      parameters:
        - {name: user, in: query, required: true, schema: {type: string}, description: The user.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/Quotas'}}}
        default: {$ref: '#/components/responses/Error'}
  /syntax:
    post:
      operationId: checkSyntax
      tags: [keys]
      summary: Check the syntax of a value
      x-permission: [any user]
      x-consistency: none
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/SyntaxRequest'}}}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/SyntaxResult'}}}
        default: {$ref: '#/components/responses/Error'}
  /syntax/name:
    get:
      operationId: checkName
      tags: [keys]
      summary: Check the name of a service or queue
      x-permission: [any user]
      x-consistency: none
      parameters:
        - {name: kind, in: query, required: true, schema: {type: string}, description: service or queue.}
        - {name: name, in: query, required: true, schema: {type: string}, description: The name.}
      responses:
        "200":
          description: Success.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/SyntaxResult'}}}
        default: {$ref: '#/components/responses/Error'}
  /token-keys/drop:
    post:
      operationId: dropTokenKeys
      tags: [cluster]
      summary: Reject the tokens of retired keys
      x-permission: [role root]
      x-consistency: write
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/TokenKeys'}}}
        default: {$ref: '#/components/responses/Error'}
  /token-keys/retire:
    post:
      operationId: retireTokenKeys
      tags: [cluster]
      summary: Sign new tokens with new keys
      x-permission: [role root]
      x-consistency: write
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: '#/components/schemas/TokenKeys'}}}
        default: {$ref: '#/components/responses/Error'}
  /top:
    get:
      operationId: getTop
      tags: [cluster]
      summary: Read the usage of all members by client and by prefix
      x-permission: ['role system:monitor or system:backup']
      x-consistency: local
      parameters:
        - {name: seconds, in: query, schema: {type: integer, format: int64}, description: 'The period that the rates cover, from 1 to 60; default 5.'}
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: 'The number of clients and of prefixes, from 1 to 250; default 100. Those with the largest share of any column are returned.'}
        - {name: prefix, in: query, schema: {type: string}, description: 'List only the keys and sizes of the next level below this prefix, such as /apps/.'}
      responses:
        "200":
          description: The usage, the busiest first. A row without a name is the sum of all others.
          headers:
            Kvorum-Stale: {schema: {type: integer, format: int64}, description: Seconds since a cut-off member was current.}
          content: {application/json: {schema: {$ref: '#/components/schemas/Top'}}}
        default: {$ref: '#/components/responses/Error'}
components:
  responses:
    Error:
      description: A bad parameter (400), no login (401), no permission (403), or an outage (503, 504).
      content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
    TooLarge:
      description: The body is too large.
      content: {application/json: {schema: {$ref: '#/components/schemas/ErrorBody'}}}
  schemas:
    Backup:
      type: object
      required: [id, time, revision, size, encrypted, verified, error]
      properties:
        encrypted: {type: boolean}
        error: {type: string, description: Why the verification has failed.}
        id: {type: string}
        recorded: {type: boolean, description: The cluster remembers that the backup is damaged.}
        revision: {type: integer, format: int64}
        size: {type: integer, format: int64}
        time: {type: string, format: date-time, nullable: true}
        verified: {type: boolean}
    Backups:
      type: object
      required: [location, backups]
      properties:
        backups: {type: array, items: {$ref: '#/components/schemas/Backup'}, description: Newest first.}
        location: {type: string, nullable: true, description: Null without automatic backups.}
    CertificateInUse:
      type: object
      required: [serial, user, expires, renewal_due, connections, host]
      properties:
        connections: {type: integer, format: int64}
        expires: {type: string, format: date-time}
        host: {type: string, description: The address of one of the clients.}
        renewal_due: {type: string, format: date-time, description: When the warnings about its expiry begin.}
        serial: {type: string}
        user: {type: string}
    CertificateRevocation:
      type: object
      required: [serial]
      properties:
        expires: {type: string, format: date-time}
        issuer: {type: string}
        revoked: {type: string, format: date-time}
        serial: {type: string}
        user: {type: string}
    CertificateRevocationList:
      type: object
      required: [revocations]
      properties:
        revocations: {type: array, nullable: true, items: {$ref: '#/components/schemas/CertificateRevocation'}}
    Certificates:
      type: object
      required: [certificates, missing]
      properties:
        certificates: {type: array, items: {$ref: '#/components/schemas/CertificateInUse'}, description: Sorted by expiry.}
        missing: {type: array, items: {type: string}, description: The members whose clients are unknown.}
    ClientName:
      type: object
      properties:
        address: {type: string, description: The address of a client without a user.}
        user: {type: string}
    Configuration:
      type: object
      required: [version, release, candidate, keys]
      properties:
        candidate: {type: boolean, description: The release is still being rolled out.}
        keys: {type: object, additionalProperties: {type: string}, description: 'Values by key, without the prefix.'}
        keys_base64: {type: object, additionalProperties: {type: string, format: byte}, description: Those whose name or value is not UTF-8; both are encoded.}
        release: {type: integer, format: int64, description: 0 if the folder has no releases.}
        version: {type: string, description: Pass it to the next request. It is unchanged if the machine has nothing to do.}
    DeletedPage:
      type: object
      required: [revision, more, changes]
      properties:
        changes: {type: array, items: {$ref: '#/components/schemas/Entry'}, description: Newest first.}
        more: {type: boolean}
        revision: {type: integer, format: int64}
    Deletion:
      type: object
      required: [revision, deleted]
      properties:
        deleted: {type: boolean, description: False if the key did not exist.}
        revision: {type: integer, format: int64}
    DiffEntry:
      type: object
      required: [from, to]
      properties:
        from: {allOf: [{$ref: '#/components/schemas/Entry'}], nullable: true, description: Null if the key did not exist.}
        key: {type: string}
        key_base64: {type: string, format: byte}
        to: {allOf: [{$ref: '#/components/schemas/Entry'}], nullable: true, description: Null if the key did not exist.}
    DiffPage:
      type: object
      required: [from, to, changes]
      properties:
        changes: {type: array, items: {$ref: '#/components/schemas/DiffEntry'}}
        from: {type: integer, format: int64}
        next: {type: string, description: The value of after for the next page.}
        next_base64: {type: string, format: byte}
        to: {type: integer, format: int64}
    DocumentRequest:
      type: object
      properties:
        format: {type: string, enum: [yaml, json, env, toml, ini, properties]}
        text: {type: string}
    Duration:
      type: string
      description: A number of seconds, or a duration such as 1m30s.
    Entry:
      type: object
      properties:
        create_revision: {type: integer, format: int64}
        expires: {type: boolean, description: 'Only in differences: the key has a TTL of the v2 API.'}
        folder: {type: boolean}
        key: {type: string}
        key_base64: {type: string, format: byte}
        keys: {type: integer, format: int64, description: The number of keys below a folder.}
        lease: {type: string, description: In hexadecimal; 0 is none.}
        more: {type: integer, format: int64, description: The number of changes in the same folder that are not listed.}
        name: {type: string, description: The key without the prefix of the request.}
        name_base64: {type: string, format: byte}
        previous: {allOf: [{$ref: '#/components/schemas/Entry'}], description: The version that this one has replaced.}
        revision: {type: integer, format: int64}
        size: {type: integer, format: int64}
        time: {type: string, format: date-time, nullable: true}
        truncated: {type: boolean}
        type: {type: string, enum: [created, changed, deleted, expired]}
        user: {type: string}
        value: {type: string}
        value_base64: {type: string, format: byte}
        version: {type: integer, format: int64}
    ErrorBody:
      type: object
      required: [error, code]
      properties:
        code: {type: integer, format: int64, description: gRPC status code.}
        error: {type: string}
        exceeded: {type: string, description: 'With status 429: the name of a limit of this API.'}
        field: {type: string, description: The parameter that is not valid.}
        grants: {type: array, items: {type: string}, description: 'With status 403: the commands that grant the missing permissions.'}
    Event:
      type: object
      required: [time, kind, title, text]
      properties:
        kind: {type: string}
        text: {type: string}
        time: {type: string, format: date-time, nullable: true}
        title: {type: string}
    Events:
      type: object
      required: [events]
      properties:
        events: {type: array, items: {$ref: '#/components/schemas/Event'}, description: Newest first.}
    ExportPage:
      type: object
      required: [revision, keys, text]
      properties:
        keys: {type: integer, format: int64}
        next: {type: string, format: byte, description: The value of after for the next page.}
        revision: {type: integer, format: int64}
        text: {type: string}
        warnings: {type: array, items: {type: string}}
    ExportRequest:
      type: object
      properties:
        after: {type: string, format: byte, description: The next field of the previous page.}
        format: {type: string, enum: [yaml, json, env]}
        keys: {type: array, items: {type: string, format: byte}, description: Only these keys.}
        nested: {type: boolean}
        prefix: {type: string, format: byte}
        revision: {type: integer, format: int64}
    Findings:
      type: object
      required: [findings]
      properties:
        findings: {type: array, items: {$ref: '#/components/schemas/HealthTodo'}}
    Folder:
      type: object
      required: [revision, keys]
      properties:
        keys: {type: object, additionalProperties: {type: string}, description: 'Values by key, without the prefix.'}
        keys_base64: {type: object, additionalProperties: {type: string, format: byte}, description: Those whose name or value is not UTF-8; both are encoded.}
        revision: {type: integer, format: int64}
    HealthAlarm:
      type: object
      required: [member, alarm, cause]
      properties:
        alarm: {type: string}
        cause: {type: string}
        member: {type: string, nullable: true}
    HealthBackup:
      type: object
      required: [location, every_seconds, last, next, restorable, verified, error]
      properties:
        damaged: {type: array, items: {type: string}}
        error: {type: string}
        every_seconds: {type: number}
        fork: {type: string}
        last: {type: string, format: date-time, nullable: true}
        location: {type: string}
        next: {type: string, format: date-time, nullable: true}
        restorable: {type: string, format: date-time, nullable: true}
        verified: {type: boolean}
    HealthClients:
      type: object
      required: [connections, watchers, leases]
      properties:
        connections: {type: integer, format: int64}
        leases: {type: integer, format: int64}
        watchers: {type: integer, format: int64}
    HealthCluster:
      type: object
      required: [name, id, version, time, member, leader, leader_since, term, status, todo, voters, needed, answering, working, tolerance, revision, compacted, keys, history_since, auto_compaction, alarms, autopilot, space, clients, auth, tls, backup, following, members]
      properties:
        alarms: {type: array, items: {$ref: '#/components/schemas/HealthAlarm'}}
        answering: {type: integer, format: int64}
        auth: {type: boolean}
        auto_compaction: {type: boolean}
        autopilot: {type: array, items: {$ref: '#/components/schemas/HealthPlan'}}
        backup: {allOf: [{$ref: '#/components/schemas/HealthBackup'}], nullable: true}
        clients: {$ref: '#/components/schemas/HealthClients'}
        compacted: {type: integer, format: int64}
        following: {allOf: [{$ref: '#/components/schemas/HealthFollowing'}], nullable: true}
        history_since: {type: string, format: date-time, nullable: true}
        id: {type: string, nullable: true}
        keys: {type: integer, format: int64}
        leader: {type: string, nullable: true}
        leader_since: {type: string, format: date-time, nullable: true}
        member: {type: string, nullable: true}
        members: {type: array, items: {$ref: '#/components/schemas/HealthMember'}}
        name: {type: string, nullable: true}
        needed: {type: integer, format: int64}
        revision: {type: integer, format: int64}
        space: {$ref: '#/components/schemas/HealthSpace'}
        status: {$ref: '#/components/schemas/HealthVerdict'}
        term: {type: integer, format: int64}
        time: {type: string, format: date-time, nullable: true}
        tls: {type: boolean}
        todo: {type: array, items: {$ref: '#/components/schemas/HealthTodo'}}
        tolerance: {type: integer, format: int64}
        version: {type: string}
        voters: {type: integer, format: int64}
        working: {type: integer, format: int64}
    HealthFollowing:
      type: object
      required: [source, copying, lag_ms, source_revision, error]
      properties:
        copying: {type: boolean}
        error: {type: string}
        lag_ms: {type: integer, format: int64, nullable: true}
        source: {type: string}
        source_revision: {type: integer, format: int64, nullable: true}
    HealthMember:
      type: object
      required: [id, name, client_urls, peer_urls, voter, answers, last_answer, entries_behind, progress, round_trip_ms, sync_ms, version, started, certificate_expires, used, after_removal, clock_ahead_ms, machine]
      properties:
        after_removal: {$ref: '#/components/schemas/HealthQuorum'}
        answers: {type: boolean}
        awaits_swap: {type: boolean}
        behind_witness: {type: boolean}
        certificate_expires: {type: string, format: date-time, nullable: true}
        certificate_level: {type: string}
        client_urls: {type: array, items: {type: string}}
        clock_ahead_ms: {type: integer, format: int64, nullable: true}
        entries_behind: {type: integer, format: int64, nullable: true}
        id: {type: string, nullable: true}
        last_answer: {type: string, format: date-time, nullable: true}
        loopback_only: {type: boolean}
        machine: {allOf: [{$ref: '#/components/schemas/HostFacts'}], nullable: true}
        name: {type: string}
        peer_urls: {type: array, items: {type: string}}
        problem: {type: string}
        progress: {type: number, nullable: true}
        replica: {type: boolean}
        rollouts: {type: integer, format: int64}
        round_trip_ms: {type: number, nullable: true}
        started: {type: string, format: date-time, nullable: true}
        sync_ms: {type: number, nullable: true}
        used: {type: integer, format: int64, nullable: true}
        version: {type: string, nullable: true}
        voter: {type: boolean}
        witness: {type: boolean}
    HealthPlan:
      type: object
      required: [action, member, text]
      properties:
        action: {type: string}
        member: {type: string, nullable: true}
        text: {type: string}
    HealthQuorum:
      type: object
      required: [voters, needed, working, tolerance]
      properties:
        needed: {type: integer, format: int64}
        tolerance: {type: integer, format: int64}
        voters: {type: integer, format: int64}
        working: {type: integer, format: int64}
    HealthScrub:
      type: object
      required: [id, name, applied, state]
      properties:
        applied: {type: integer, format: int64}
        error: {type: string}
        id: {type: string, nullable: true}
        name: {type: string}
        skipped: {type: array, items: {type: string}}
        state: {type: string, enum: [idle, running, done, failed, unknown]}
        step: {type: string}
    HealthSpace:
      type: object
      required: [used, free, quota, growth_per_day, level]
      properties:
        free: {type: integer, format: int64, description: Deprecated. Always 0 because the used space includes no free pages.}
        growth_per_day: {type: integer, format: int64, nullable: true}
        level: {type: string}
        quota: {type: integer, format: int64, nullable: true}
        used: {type: integer, format: int64}
    HealthTodo:
      type: object
      required: [id, level, title, since, text, commands, page, page_title]
      properties:
        attention: {type: boolean}
        commands: {type: array, items: {type: string}}
        id: {type: string}
        level: {type: string}
        page: {type: string}
        page_title: {type: string}
        since: {type: string, format: date-time, nullable: true}
        text: {type: string}
        title: {type: string}
    HealthVerdict:
      type: object
      required: [level, short, title, text, id]
      properties:
        id: {type: string}
        level: {type: string}
        short: {type: string}
        text: {type: string}
        title: {type: string}
    HostFacts:
      type: object
      required: [file_system, disk_bytes, disk_free, sync_ms, swapped, files, files_max]
      properties:
        anonymous: {type: boolean}
        busiest: {type: string}
        busiest_holds: {type: integer, format: int64}
        certificate_file: {type: string}
        certificate_is_ca: {type: boolean}
        connections: {type: integer, format: int64}
        connections_max: {type: integer, format: int64}
        data_lost: {type: boolean}
        disk_bytes: {type: integer, format: int64}
        disk_free: {type: integer, format: int64}
        exposed: {type: boolean}
        file_system: {type: string}
        files: {type: integer, format: int64}
        files_max: {type: integer, format: int64}
        foreign_callers: {type: string}
        inodes: {type: integer, format: int64}
        inodes_free: {type: integer, format: int64}
        kernel: {type: string}
        memory: {type: integer, format: int64}
        memory_at_start: {type: integer, format: int64}
        own_ca: {type: boolean}
        swapped: {type: integer, format: int64}
        sync_ms: {type: number}
    HttpapiEdit:
      type: object
      properties:
        key: {type: string, format: byte}
        message: {type: string}
        plan: {allOf: [{$ref: '#/components/schemas/PlanRequest'}], description: 'Instead of key and value: a request for POST /plan. The revision is then that of its response.'}
        revision: {type: integer, format: int64, description: 'Proceed only if the key was last changed at this revision; 0: if it does not exist.'}
        value: {type: string, format: byte}
    KeyPage:
      type: object
      required: [revision, total, keys, offset, entries]
      properties:
        entries: {type: array, items: {$ref: '#/components/schemas/Entry'}}
        index: {type: integer, format: int64, description: The position of the key in the parameter around.}
        keys: {type: integer, format: int64, description: The number of keys below the prefix.}
        offset: {type: integer, format: int64}
        revision: {type: integer, format: int64}
        total: {type: integer, format: int64, description: The number of entries in all pages.}
    Lease:
      type: object
      required: [id, granted_seconds, remaining_seconds, overdue, keys, first_keys, digest, revocable]
      properties:
        digest: {type: string, description: Changes when a key is attached or detached.}
        first_keys: {type: array, items: {type: string, format: byte}, description: At most 8.}
        granted_seconds: {type: integer, format: int64}
        id: {type: string, description: Hexadecimal.}
        keys: {type: integer, format: int64, description: The number of attached keys.}
        overdue: {type: boolean, description: It was not renewed for half of its TTL.}
        remaining_seconds: {type: integer, format: int64}
        revocable: {type: boolean, description: The caller may write all of its keys.}
    LeasePage:
      type: object
      required: [total, leases]
      properties:
        leases: {type: array, items: {$ref: '#/components/schemas/Lease'}, description: Overdue leases first.}
        total: {type: integer, format: int64, description: The number of leases that match.}
    Lock:
      type: object
      required: [name, revision, limit, holders, waiting, waiters]
      properties:
        holders: {type: array, items: {$ref: '#/components/schemas/LockEntry'}}
        limit: {type: integer, format: int64}
        name: {type: string}
        revision: {type: integer, format: int64}
        waiters: {type: array, items: {$ref: '#/components/schemas/LockEntry'}, description: 'The first waiters, in order.'}
        waiting: {type: integer, format: int64}
    LockConflict:
      type: object
      required: [error, code]
      properties:
        code: {type: integer, format: int64, description: gRPC status code.}
        error: {type: string}
        exceeded: {type: string, description: 'With status 429: the name of a limit of this API.'}
        field: {type: string, description: The parameter that is not valid.}
        grants: {type: array, items: {type: string}, description: 'With status 403: the commands that grant the missing permissions.'}
        holders: {type: array, items: {$ref: '#/components/schemas/LockEntry'}}
        id: {type: string, description: ID of a waiter with a ticket.}
        limit: {type: integer, format: int64, description: 'Limit of the semaphore, if the request has another one.'}
    LockEntry:
      type: object
      required: [key]
      properties:
        command: {type: string}
        foreign: {type: boolean, description: The key blocks the lock without belonging to it.}
        host: {type: string}
        id: {type: string, description: 'ID of the lease, in hexadecimal.'}
        key: {type: string}
        owner: {type: string}
        pid: {type: integer, format: int64}
        since: {type: string, format: date-time}
        token: {type: integer, format: int64, description: Fencing token; set only for a holder.}
        value: {type: string}
    LockGranted:
      type: object
      required: [name, id, key, token, fence, ttl, waited_ms]
      properties:
        fence: {type: string}
        id: {type: string}
        key: {type: string}
        name: {type: string}
        token: {type: integer, format: int64, description: Fencing token.}
        ttl: {type: integer, format: int64, description: In seconds.}
        waited_ms: {type: integer, format: int64, description: The TTL began no earlier than this long after the request.}
    LockListing:
      type: object
      required: [locks, complete]
      properties:
        complete: {type: boolean}
        locks: {type: array, items: {$ref: '#/components/schemas/Lock'}}
    Login:
      type: object
      required: [name, password]
      properties:
        name: {type: string}
        password: {type: string}
    MachinesListing:
      type: object
      required: [revision, machines]
      properties:
        machines: {type: array, items: {$ref: '#/components/schemas/MachinesMachine'}}
        revision: {type: integer, format: int64}
    MachinesMachine:
      type: object
      required: [machine, target, prefixes, revision, seen, keys, id, status]
      properties:
        broken: {type: boolean, description: The error occurred after files were replaced.}
        error: {type: string}
        explanation: {type: string, description: 'The error for display, which also says if the change is installed.'}
        id: {type: string}
        keys: {type: integer, format: int64}
        machine: {type: string}
        prefixes: {type: array, items: {type: string}}
        release: {type: integer, format: int64, description: 'The release or candidate that is installed, even if it has failed.'}
        revision: {type: integer, format: int64, description: 'The last revision that was written and reloaded; 0: none since the start.'}
        seen: {type: integer, format: int64, description: The last revision that was attempted.}
        shared: {type: boolean, description: 'Several processes use this name and target, and only one of them reports.'}
        staged: {type: boolean, description: The machine takes part in staged rollouts.}
        status: {type: string, enum: [current, behind, failed, silent, drained, unknown]}
        tags: {type: array, items: {type: string}}
        target: {type: string}
    MemberDetails:
      type: object
      required: [id, settings, log]
      properties:
        id: {type: string, nullable: true}
        log: {type: array, items: {}, description: 'The last lines of the log, as objects.'}
        settings: {type: array, items: {$ref: '#/components/schemas/Setting'}}
    Moment:
      type: object
      required: [revision, time]
      properties:
        revision: {type: integer, format: int64}
        time: {type: string, format: date-time, nullable: true}
    PasswordChange:
      type: object
      properties:
        new_password: {type: string}
        password: {type: string, description: The current password.}
    PasswordChanged:
      type: object
      required: [user]
      properties:
        user: {type: string}
    Plan:
      type: object
      required: [revision, keys, conflicts, owned, later, warnings, changes, leases, steps]
      properties:
        changes: {type: array, items: {$ref: '#/components/schemas/PlannedChange'}, description: The first 500 changes.}
        conflicts: {type: integer, format: int64}
        deletions: {type: integer, format: int64, description: The number of keys that an apply or a restore deletes.}
        invalid: {type: boolean, description: 'A .json, .yaml or .toml value does not parse, so there are no steps without force.'}
        keys: {type: integer, format: int64, description: The number of keys that change; a moved key counts once.}
        later: {type: integer, format: int64}
        leases: {type: array, items: {$ref: '#/components/schemas/PlannedLease'}, description: 'Requests for /v3/lease/grant, to be sent before the steps.'}
        owned: {type: integer, format: int64, description: The number of keys with a lease or TTL.}
        partly_staged: {type: boolean, description: Stages cover only some of the changed keys.}
        revision: {type: integer, format: int64}
        staged: {type: array, items: {type: string}, description: The folders whose stages cover a changed key. The steps bypass those stages.}
        steps: {type: array, items: {$ref: '#/components/schemas/PlannedStep'}}
        warnings: {type: array, items: {type: string}}
    PlanRequest:
      type: object
      required: [operation]
      properties:
        at: {type: integer, format: int64, description: The revision to restore.}
        content: {type: string, format: byte, description: 'The document, or the value of a put.'}
        document: {type: integer, format: int64}
        encoding: {type: string}
        force: {type: boolean, description: Return the steps despite conflicts and invalid values.}
        format: {type: string, enum: [yaml, json, env, toml, ini, properties]}
        keys: {type: array, items: {type: string, format: byte}, description: Only these keys.}
        name: {type: string, description: The name of the document's file.}
        nested: {type: boolean}
        operation: {type: string, enum: [apply, put, copy, move, delete, restore]}
        prefix: {type: string, format: byte}
        prune: {type: boolean}
        strip_prefix: {type: string, format: byte}
        to: {type: string, format: byte, description: Replaces the prefix in a copy or move.}
        until: {type: integer, format: int64, description: Restore only what has changed up to this revision.}
    PlannedChange:
      type: object
      required: [key, before, value]
      properties:
        before: {type: string, format: byte, nullable: true, description: Null if the key does not exist.}
        conflict: {type: string}
        key: {type: string, format: byte}
        value: {type: string, format: byte, nullable: true, description: Null if the key is deleted.}
    PlannedLease:
      type: object
      required: [ID, TTL]
      properties:
        ID: {type: string, format: int64}
        TTL: {type: string, format: int64}
    PlannedStep:
      type: object
      required: [keys, txn]
      properties:
        keys: {type: integer, format: int64}
        txn: {description: A request for /v3/kv/txn.}
    PrefixQuota:
      type: object
      required: [prefix, keys, bytes, history_bytes, keys_max, bytes_max]
      properties:
        bytes: {type: integer, format: int64}
        bytes_max: {type: integer, format: int64}
        history_bytes: {type: integer, format: int64}
        keys: {type: integer, format: int64}
        keys_max: {type: integer, format: int64}
        prefix: {type: string}
        prefix_base64: {type: string, format: byte, description: Replaces a prefix that is not UTF-8.}
    ProcedureRestore:
      type: object
      required: [cluster, copy]
      properties:
        cluster: {type: array, items: {$ref: '#/components/schemas/ProcedureStep'}, description: Replaces the data of the whole cluster.}
        copy: {type: array, items: {$ref: '#/components/schemas/ProcedureStep'}, description: Starts a separate server.}
    ProcedureStep:
      type: object
      required: [text]
      properties:
        command: {type: string}
        text: {type: string, description: Without punctuation at the end. Its line breaks are for terminals.}
    QueueAdded:
      type: object
      required: [id, duplicate]
      properties:
        duplicate: {type: boolean}
        id: {type: integer, format: int64}
    QueueBatchJob:
      type: object
      properties:
        attempts: {type: integer, format: int64, description: Attempts after which the job is dead; default 18.}
        body: {type: string, description: 'The job, if it is text.'}
        body_base64: {type: string, format: byte, description: 'The job, if it is not.'}
        delay_seconds: {type: number, description: Time before the job can be taken.}
        id: {type: string, description: Deduplication ID.}
        id_ttl_seconds: {type: number, description: How long that ID is remembered; default 600.}
        max_length: {type: integer, format: int64, description: Refuse it if the queue has this many jobs.}
    QueueBatchRequest:
      type: object
      properties:
        jobs: {type: array, items: {$ref: '#/components/schemas/QueueBatchJob'}, description: 'Up to 500, whose bodies have up to 512 KiB in all.'}
    QueueBatchResponse:
      type: object
      required: [results]
      properties:
        results: {type: array, items: {$ref: '#/components/schemas/QueueBatchResult'}, description: 'In the order of the jobs. At etcd, it may cover only the first ones: send the others again.'}
    QueueBatchResult:
      type: object
      required: [status]
      properties:
        error: {type: string, description: Why it was refused.}
        id: {type: integer, format: int64, description: 'The number of the job, unless it was refused.'}
        status: {type: string, description: 'added, duplicate or refused.'}
    QueueCount:
      type: object
      required: [jobs]
      properties:
        jobs: {type: integer, format: int64}
    QueueInfo:
      type: object
      required: [name, waiting, claimed, delayed, dead, total, oldest]
      properties:
        claimed: {type: integer, format: int64}
        dead: {type: integer, format: int64}
        delayed: {type: integer, format: int64}
        name: {type: string}
        oldest: {type: string, format: date-time, nullable: true, description: When the oldest waiting job was added.}
        total: {type: integer, format: int64, description: Jobs that were ever added.}
        waiting: {type: integer, format: int64}
    QueueJob:
      type: object
      required: [enqueued, size, attempts, max_attempts]
      properties:
        attempts: {type: integer, format: int64}
        due: {type: string, format: date-time}
        enqueued: {type: string, format: date-time}
        error: {type: string}
        id: {type: integer, format: int64}
        max_attempts: {type: integer, format: int64}
        size: {type: integer, format: int64}
        taken: {type: string, format: date-time}
        worker: {type: string}
    QueueListing:
      type: object
      required: [queues, complete]
      properties:
        complete: {type: boolean}
        queues: {type: array, items: {$ref: '#/components/schemas/QueueInfo'}}
        warning: {type: string}
    QueuePage:
      type: object
      required: [jobs]
      properties:
        jobs: {type: array, items: {$ref: '#/components/schemas/QueueJob'}}
        next: {type: integer, format: int64}
        remaining: {type: integer, format: int64, description: 'Only for dead jobs: their number on this page and all later ones.'}
        revision: {type: integer, format: int64, description: 'Only for dead jobs: the revision of the list.'}
    QueueReleased:
      type: object
      required: [dead, delay]
      properties:
        dead: {type: boolean}
        delay: {type: integer, format: int64, description: In seconds.}
    QueueRenewed:
      type: object
      required: [ttl]
      properties:
        ttl: {type: integer, format: int64, description: In seconds.}
    Quotas:
      type: object
      required: [prefixes, users, auth, auto_compaction]
      properties:
        auth: {type: boolean, description: 'Without authentication, the quotas of users have no effect.'}
        auto_compaction: {type: boolean}
        finished_jobs_count: {type: boolean, description: 'The store is half full, so the history of a queue counts towards its quota.'}
        prefixes: {type: array, items: {$ref: '#/components/schemas/PrefixQuota'}}
        users: {type: array, items: {$ref: '#/components/schemas/UserQuota'}}
    RareChanges:
      type: object
      required: [changes]
      properties:
        changes: {type: array, items: {$ref: '#/components/schemas/Entry'}, description: Newest first.}
    Release:
      type: object
      required: [number, status, time, author, message, previous, keys, changes]
      properties:
        approvals: {type: array, items: {$ref: '#/components/schemas/ReleaseApproval'}, description: Of its manual stages.}
        author: {type: string}
        changes: {type: integer, format: int64, description: The number of keys that differ from the previous release.}
        course: {type: array, items: {$ref: '#/components/schemas/ReleaseStageCourse'}, description: The machines and the result of each stage.}
        keys: {type: integer, format: int64}
        message: {type: string}
        number: {type: integer, format: int64}
        previous: {type: integer, format: int64, description: 'The release that was current before it; 0: none.'}
        reason: {type: string, description: Why its rollout has ended early.}
        repeats: {type: integer, format: int64, description: The failed release whose changes it has written without stages.}
        restores: {type: integer, format: int64, description: 'For a rollback: the release whose content it has.'}
        stages: {type: string, description: 'The stages of its rollout, with their times.'}
        status: {type: string, enum: [released, drift, running, failed, aborted, interrupted]}
        time: {type: string, format: date-time}
        tolerate: {type: string, description: How many machines could be absent from its rollout.}
    ReleaseApproval:
      type: object
      required: [stage, user, time]
      properties:
        stage: {type: integer, format: int64}
        time: {type: string, format: date-time}
        user: {type: string}
    ReleaseApproved:
      type: object
      required: [release, stage]
      properties:
        release: {type: integer, format: int64}
        stage: {type: integer, format: int64}
    ReleaseChange:
      type: object
      required: [name]
      properties:
        from: {type: string, format: byte, description: Missing if the key is added.}
        name: {type: string, format: byte}
        to: {type: string, format: byte, description: Missing if the key is deleted.}
    ReleaseComparison:
      type: object
      required: [keys, changes]
      properties:
        changes: {type: array, items: {$ref: '#/components/schemas/ReleaseChange'}, description: The first of them.}
        keys: {type: integer, format: int64, description: The number of keys that differ.}
    ReleaseFailure:
      type: object
      required: [folder, release, machines, reason]
      properties:
        folder: {type: string, description: 'The folder of the release, which may be an outer folder or a subfolder.'}
        machines: {type: array, items: {type: string}, description: 'Those on which it has failed, or else those that have tried it.'}
        reason: {type: string}
        release: {type: integer, format: int64}
    ReleaseFolderStages:
      type: object
      required: [stages]
      properties:
        stages: {type: string, description: 'With their times, as in 1:manual,100%:30s.'}
        tolerate: {type: string, description: How many selected machines may be absent after the first stage.}
    ReleaseFolders:
      type: object
      required: [folders, complete]
      properties:
        complete: {type: boolean, description: 'False if there are more than 1,000 folders.'}
        folders: {type: array, items: {$ref: '#/components/schemas/ReleaseListed'}}
    ReleaseForecast:
      type: object
      required: [course, others, tags]
      properties:
        course: {type: array, items: {$ref: '#/components/schemas/ReleaseStageCourse'}}
        failure: {allOf: [{$ref: '#/components/schemas/ReleaseFailure'}], description: 'Without stages: a rollout that has failed with these changes.'}
        others: {allOf: [{$ref: '#/components/schemas/ReleaseStageCourse'}], description: The machines that no stage selects. They follow once all stages have passed.}
        tags: {type: array, items: {type: string}, description: The first 20 tags by which a stage can select machines.}
    ReleaseListed:
      type: object
      required: [folder, abandoned, current, failed]
      properties:
        abandoned: {type: boolean, description: The publisher of its newest release has disappeared before it had finished.}
        current: {type: integer, format: int64, description: 'Its current release; 0: none.'}
        failed: {type: integer, format: int64, description: The number of machines that report an error for keys of the folder.}
        folder: {type: string}
        rollout: {type: integer, format: int64, description: The release that is being rolled out.}
        staged: {type: boolean, description: It has stages of its own.}
    ReleaseMachineState:
      type: object
      required: [machine, target, selected, outcome, release]
      properties:
        error: {type: string}
        machine: {type: string}
        outcome: {type: string, enum: [applied, rejected, broken, pending]}
        release: {type: integer, format: int64, description: 'The release or candidate that is installed; 0: none.'}
        selected: {type: boolean}
        shared: {type: boolean, description: Several processes use this name and target.}
        target: {type: string}
        tolerated: {type: boolean, description: 'It has left or is silent, and the rollout continues without it.'}
    ReleaseOverview:
      type: object
      required: [current, unfinished, releases]
      properties:
        covered_by: {type: string, description: The outer folder whose stages cover this one.}
        current: {type: integer, format: int64, description: '0: none.'}
        exempt: {type: array, items: {type: string}, description: The outermost subfolders that this folder's own stages do not cover.}
        releases: {type: array, items: {$ref: '#/components/schemas/Release'}, description: Newest first.}
        rollout: {allOf: [{$ref: '#/components/schemas/ReleaseProgress'}], description: 'The running rollout, if the caller may read the reports.'}
        stages: {allOf: [{$ref: '#/components/schemas/ReleaseFolderStages'}], description: 'The folder''s own stages, if it has any.'}
        unfinished: {type: boolean, description: The folder contains only a part of the current release.}
    ReleaseOwner:
      type: object
      required: [folder, permitted]
      properties:
        extent: {type: string, description: 'A folder around the key in which all keys are covered by the same stages, or by none.'}
        folder: {type: string, description: 'The folder whose stages cover the key, or else the innermost one with releases, or the one that the parameter machines selects; empty if there is none.'}
        followed: {type: boolean, description: 'With the parameter machines: a machine reports on the key, or on keys below it.'}
        permitted: {type: boolean, description: The caller may publish its releases.}
        staged: {type: boolean, description: The folder has stages of its own.}
    ReleaseProgress:
      type: object
      required: [release, stages, stage, observing, machines]
      properties:
        awaits_approval: {type: boolean, description: 'The stage is manual, and can be approved now.'}
        machines: {type: array, items: {$ref: '#/components/schemas/ReleaseMachineState'}}
        observed_until: {type: string, format: date-time, description: 'When the observation ends, by the publisher''s clock.'}
        observing: {type: boolean, description: All selected machines have applied the candidate.}
        release: {type: integer, format: int64}
        stage: {type: integer, format: int64, description: Counted from 1.}
        stages: {type: array, items: {type: string}}
    ReleaseResult:
      type: object
      required: [release, unchanged]
      properties:
        release: {$ref: '#/components/schemas/Release'}
        saved: {type: integer, format: int64, description: The release that was added to preserve edits made outside a release.}
        unchanged: {type: boolean, description: 'The current release already has this content, so none was added.'}
    ReleaseStageCourse:
      type: object
      required: [stage, count, machines]
      properties:
        count: {type: integer, format: int64, description: The number of machines that it adds to those of the earlier stages.}
        failed: {type: array, items: {type: string}, description: 'The first 20 machines that have failed in it, also those of earlier stages.'}
        machines: {type: array, items: {type: string}, description: The first 20 of them.}
        problem: {type: string, description: 'In a forecast: why the rollout would be rejected.'}
        result: {type: string, enum: [passed, failed], description: Missing until the stage has ended.}
        stage: {type: string, description: With its time.}
    ReleaseWithdrawal:
      type: object
      required: [release]
      properties:
        release: {type: integer, format: int64}
    Samples:
      type: object
      required: [end, writes, reads, write_p50_ms, write_p99_ms, sync_ms, events]
      properties:
        end: {type: string, format: date-time, nullable: true, description: The time of the last values.}
        events: {type: array, items: {type: number, nullable: true}}
        reads: {type: array, items: {type: number, nullable: true}}
        sync_ms: {type: array, items: {type: number, nullable: true}}
        write_p50_ms: {type: array, items: {type: number, nullable: true}}
        write_p99_ms: {type: array, items: {type: number, nullable: true}}
        writes: {type: array, items: {type: number, nullable: true}}
    Scrubs:
      type: object
      required: [members]
      properties:
        members: {type: array, items: {$ref: '#/components/schemas/HealthScrub'}}
    SearchPage:
      type: object
      required: [revision, keys, searched, entries]
      properties:
        entries: {type: array, items: {$ref: '#/components/schemas/Entry'}}
        keys: {type: integer, format: int64, description: The number of keys below the prefix.}
        next: {type: string, description: The value of after for the next page.}
        next_base64: {type: string, format: byte}
        revision: {type: integer, format: int64}
        searched: {type: integer, format: int64, description: The number of keys that this request has searched.}
    ServicesInstance:
      type: object
      required: [id, status, since, addr, host, port, weight, tags, meta]
      properties:
        addr: {type: string}
        failing: {type: string}
        foreign: {type: boolean}
        host: {type: string}
        id: {type: string}
        meta: {type: object, additionalProperties: {type: string}}
        note: {type: string}
        owner: {type: string}
        port: {type: integer, format: int64}
        reason: {type: string}
        since: {type: string, format: date-time, nullable: true}
        status: {type: string, enum: [passing, failing, silent, drained, standby]}
        tags: {type: array, items: {type: string}}
        weight: {type: integer, format: int64}
    ServicesInstanceList:
      type: object
      required: [name, revision, stale, instances]
      properties:
        age_seconds: {type: integer, format: int64}
        instances: {type: array, items: {$ref: '#/components/schemas/ServicesInstance'}}
        name: {type: string}
        revision: {type: integer, format: int64}
        stale: {type: boolean}
    ServicesResult:
      type: object
      properties:
        replaced: {type: string, description: The live registration of another process that it has replaced.}
        status: {type: string}
    ServicesSummary:
      type: object
      required: [name, instances, down, tags]
      properties:
        down: {type: boolean}
        instances: {type: object, additionalProperties: {type: integer, format: int64}, description: The number of instances by status.}
        name: {type: string}
        tags: {type: array, items: {type: string}, description: 'The tags of all instances, sorted.'}
    ServicesSummaryList:
      type: object
      required: [revision, stale, services]
      properties:
        age_seconds: {type: integer, format: int64}
        revision: {type: integer, format: int64}
        services: {type: array, items: {$ref: '#/components/schemas/ServicesSummary'}}
        stale: {type: boolean}
    Session:
      type: object
      required: [auth, user, roles, console]
      properties:
        auth: {type: boolean, description: Authentication is enabled.}
        auth_revision: {type: integer, format: int64, description: 'After a login: changes with any user, role or permission.'}
        console: {type: string, enum: ["on", readonly]}
        members: {type: integer, format: int64, description: 'Without a leader: the number of voters.'}
        roles: {type: array, items: {type: string}}
        silent: {type: integer, format: int64, description: 'Without a leader: the number of voters that do not respond.'}
        token: {type: string, description: 'After a login: the value for the header Authorization.'}
        user: {type: string, description: Empty before a login.}
    Setting:
      type: object
      required: [name, value, source, from]
      properties:
        from: {type: string, description: Its location in the source.}
        name: {type: string}
        source: {type: string, description: 'default, file, environment or flag.'}
        value: {}
    SlowWrite:
      type: object
      required: [time, member, request, took_ms, reason, stages_ms, during]
      properties:
        during: {type: array, items: {type: string}}
        member: {type: string}
        reason: {type: string}
        request: {type: string}
        stages_ms: {type: object, additionalProperties: {type: number, nullable: true}}
        time: {type: string, format: date-time, nullable: true}
        took_ms: {type: number, nullable: true}
        user: {type: string}
    SlowWrites:
      type: object
      required: [writes, missing]
      properties:
        missing: {type: array, items: {type: string}, description: The members that did not respond.}
        writes: {type: array, items: {$ref: '#/components/schemas/SlowWrite'}, description: Newest first.}
    StartedScrub:
      type: object
      required: [revision, compacted, members]
      properties:
        backups: {type: string, description: The destination of automatic backups.}
        compacted: {type: integer, format: int64}
        follows: {type: string, description: The cluster that this one follows.}
        members: {type: array, items: {$ref: '#/components/schemas/HealthScrub'}}
        revision: {type: integer, format: int64}
    SyntaxRequest:
      type: object
      properties:
        format: {type: string, enum: [yaml, json, toml]}
        key: {type: string, format: byte, description: 'Its extension names the format, unless that is given.'}
        value: {type: string, format: byte}
    SyntaxResult:
      type: object
      required: [problem]
      properties:
        problem: {type: string, nullable: true}
    TokenKeys:
      type: object
      required: [keys]
      properties:
        keys: {type: integer, format: int64, description: The number of keys that were retired or dropped.}
    Top:
      type: object
      required: [seconds, members, notes, bytes, bytes_max, clients, prefixes]
      properties:
        bytes: {type: integer, format: int64, description: The size of the store.}
        bytes_max: {type: integer, format: int64, description: The quota of the store; 0 is none.}
        clients: {type: array, items: {$ref: '#/components/schemas/TopClient'}}
        members: {type: integer, format: int64, description: The number of members whose traffic is included.}
        notes: {type: array, items: {type: string}, description: 'What is missing, and why.'}
        prefixes: {type: array, items: {$ref: '#/components/schemas/TopPrefix'}}
        seconds: {type: integer, format: int64, description: The period that the rates cover.}
    TopClient:
      type: object
      required: [calls_per_second, received_bytes_per_second, sent_bytes_per_second, written_bytes_per_second, active, watchers, leases, waiting, leases_max, watchers_max, suspended]
      properties:
        active: {type: number, description: The average number of calls in progress.}
        address: {type: string, description: The address of a client without a user.}
        calls_per_second: {type: number}
        leases: {type: integer, format: int64, description: 'Those that a client has granted, or that have a key with the prefix.'}
        leases_max: {type: integer, format: int64}
        received_bytes_per_second: {type: number}
        sent_bytes_per_second: {type: number}
        suspended: {type: boolean}
        user: {type: string}
        waiting: {type: number, description: The average number of calls that wait for their turn.}
        watchers: {type: integer, format: int64}
        watchers_max: {type: integer, format: int64, description: The limit on each member.}
        written_bytes_per_second: {type: number, description: 'Successful writes, which add to the history.'}
    TopPrefix:
      type: object
      required: [calls_per_second, received_bytes_per_second, sent_bytes_per_second, written_bytes_per_second, active, watchers, leases, keys, bytes, history_bytes, keys_max, bytes_max]
      properties:
        active: {type: number, description: The average number of calls in progress.}
        bytes: {type: integer, format: int64, description: 'Stored below the prefix, with its history.'}
        bytes_max: {type: integer, format: int64}
        calls_per_second: {type: number}
        history_bytes: {type: integer, format: int64}
        keys: {type: integer, format: int64}
        keys_max: {type: integer, format: int64}
        leases: {type: integer, format: int64, description: 'Those that a client has granted, or that have a key with the prefix.'}
        prefix: {type: string}
        prefix_base64: {type: string, format: byte}
        received_bytes_per_second: {type: number}
        sender: {allOf: [{$ref: '#/components/schemas/ClientName'}], description: An estimate of the client that has sent the most bytes.}
        sent_bytes_per_second: {type: number}
        watchers: {type: integer, format: int64}
        written_bytes_per_second: {type: number, description: 'Successful writes, which add to the history.'}
    UserQuota:
      type: object
      required: [user, leases, leases_max, watchers_max, suspended]
      properties:
        leases: {type: integer, format: int64}
        leases_max: {type: integer, format: int64}
        suspended: {type: boolean}
        user: {type: string}
        watchers_max: {type: integer, format: int64}
    VersionPage:
      type: object
      required: [compacted, more, versions]
      properties:
        compacted: {type: integer, format: int64, description: 'The revision of the last compaction, or 0.'}
        more: {type: boolean}
        versions: {type: array, items: {$ref: '#/components/schemas/Entry'}, description: Newest first.}
    Written:
      type: object
      required: [revision]
      properties:
        revision: {type: integer, format: int64}
  securitySchemes:
    password:
      scheme: basic
      type: http
    token:
      in: header
      name: Authorization
      type: apiKey
