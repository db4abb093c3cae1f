# Generated from internal/api by: make docs
openapi: 3.0.3
info:
  title: Holdfast HTTP API
  version: "1"
  description: >-
    The admin API and the public port of Holdfast. The client port of "holdfast server" requires a
    TLS client certificate, for which OpenAPI 3.0 has no security scheme. See http-api.md.
servers:
  - {url: "https://localhost:2379", description: the client port}
paths:
  /dry-run:
    post:
      description: 'Listeners: control socket. Only root and the standby''s user can open the socket.'
      operationId: TryTakeOver
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.TakeOver'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {type: object, description: Contains either a value or an error., properties: {error: {type: string}, hint: {type: string}, kind: {type: integer, format: uint8, minimum: 0}, value: {$ref: '#/components/schemas/admin.DryRun'}}}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the control socket of a standby, url: 'http://localhost'}
      summary: Reports what a failover would do.
      tags: [Standby control]
  /holdfast/v1/access:
    get:
      description: 'Listeners: server (`access read`), etcd (the role `root`).'
      operationId: ListAccess
      parameters:
        - {name: name, in: query, schema: {type: string}, description: empty selects all identities.}
        - {name: removed, in: query, schema: {type: boolean, enum: [true]}, description: also list the names that have been removed. Any value enables it; omit the parameter to disable it.}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.AccessList'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Lists the identities that have access to the cluster.
      tags: [Access and audit]
  /holdfast/v1/access/add:
    post:
      description: 'Listeners: server (`access manage`), etcd (the role `root`).'
      operationId: AddAccess
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.AccessAdd'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.AccessAdded'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Adds or updates a subject or an etcd user.
      tags: [Access and audit]
  /holdfast/v1/access/applied:
    post:
      description: 'Listeners: server (`access manage`).'
      operationId: RecordApply
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.ApplyOutcome'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {type: object}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Records the outcome of `holdfast apply` for the status.
      tags: [Access and audit]
  /holdfast/v1/access/check:
    post:
      description: 'Listeners: server (`access read`), etcd (the role `root`), Consul (`acl:read`).'
      operationId: CheckAccess
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.AccessCheck'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.AccessDecision'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Explains whether an identity has a permission.
      tags: [Access and audit]
  /holdfast/v1/access/declarations:
    get:
      description: 'Listeners: server (`access read`).'
      operationId: ListDeclarations
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.Declarations'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Lists the files of `holdfast apply` that have declared each subject and grant.
      tags: [Access and audit]
  /holdfast/v1/access/declare:
    post:
      description: 'Listeners: server (`access manage`).'
      operationId: SetDeclarations
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.Declarations'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {type: object}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Records the files of `holdfast apply` that have declared some subjects and grants.
      tags: [Access and audit]
  /holdfast/v1/access/remove:
    post:
      description: 'Listeners: server (`access manage`), etcd (the role `root`).'
      operationId: RemoveAccess
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.AccessRemove'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.AccessRemoved'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Ends all access of an identity.
      tags: [Access and audit]
  /holdfast/v1/access/self:
    get:
      description: 'Listeners: server, etcd. Every caller that the listener accepts is admitted.'
      operationId: ShowSelf
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.AccessSelf'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Describes the caller and its permissions.
      tags: [Access and audit]
  /holdfast/v1/audit:
    get:
      description: 'Listeners: server (`audit read`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: ReadAudit
      parameters:
        - {name: from, in: query, schema: {type: integer, format: uint64, minimum: 0}, description: sequence number of the first event.}
        - {name: since, in: query, schema: {type: string, format: date-time}, description: events at or after this time.}
        - {name: last, in: query, schema: {type: integer, format: uint64, minimum: 0}, description: return only this many of the latest events; 0 means all.}
        - {name: follow, in: query, schema: {type: boolean}, description: keep streaming new events.}
        - {name: signed, in: query, schema: {type: boolean}, description: send signed lines that can be verified offline.}
        - {name: verify, in: query, schema: {type: boolean}, description: verify the entire log and send only the report.}
      responses:
        "200":
          content: {application/octet-stream: {schema: {type: string, format: binary}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Streams the member's audit log as JSON lines, with empty lines as keepalives and a report or an error as the last line.
      tags: [Access and audit]
  /holdfast/v1/audit/key:
    get:
      description: 'Listeners: server (`audit read`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: AuditKey
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.AuditReport'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Returns the key that verifies the member's audit log.
      tags: [Access and audit]
  /holdfast/v1/audit/search:
    get:
      description: 'Listeners: server (`audit read`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: SearchAudit
      parameters:
        - {name: actor, in: query, schema: {type: string}, description: 'the principal, its holder, the user or the accessor ID.'}
        - {name: action, in: query, schema: {type: string}, description: begins at any word of the action.}
        - {name: outcome, in: query, schema: {type: string}, description: 'Asked, Done or Refused.'}
        - {name: text, in: query, schema: {type: string}, description: 'occurs in any field, in any case, or is a key in the subject''s range.'}
        - {name: since, in: query, schema: {type: string, format: date-time}, description: inclusive.}
        - {name: until, in: query, schema: {type: string, format: date-time}, description: exclusive.}
        - {name: after, in: query, schema: {type: integer, format: uint64, minimum: 0}}
        - {name: before, in: query, schema: {type: integer, format: uint64, minimum: 0}}
        - {name: limit, in: query, schema: {type: integer, format: int64, default: 100}}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/audit.Found'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Returns the newest events of the member's audit log that match a filter.
      tags: [Access and audit]
  /holdfast/v1/backup:
    get:
      description: 'Listeners: server (`backup take`), etcd (the role `root`), Consul (`acl:write`). Under `holdfast server`, only admins can add a recipient.'
      operationId: TakeBackup
      parameters:
        - {name: local, in: query, schema: {type: string}, description: 'if "true", the member copies its own state without consulting the leader.'}
        - {name: recipient, in: query, schema: {type: array, items: {type: string}}, description: age recipients that can also decrypt the backup.}
      responses:
        "200":
          content: {application/octet-stream: {schema: {type: string, format: binary}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Streams an encrypted full backup.
      tags: [Backups and standbys]
  /holdfast/v1/backup/check:
    get:
      description: 'Listeners: server (`status`), etcd (any user), Consul (`operator:read`).'
      operationId: CheckBackups
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/backup.Checked'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Compares the progress of the schedule with the files at the backup destination.
      tags: [Backups and standbys]
  /holdfast/v1/backup/list:
    get:
      description: 'Listeners: server (`status`), etcd (any user), Consul (`operator:read`).'
      operationId: ListBackups
      parameters:
        - {name: quick, in: query, schema: {type: boolean}, description: 'Quick trusts the names and sizes of the incremental backups within a range, instead of opening them.'}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/backup.Listing'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Lists what can be restored from the backup destination.
      tags: [Backups and standbys]
  /holdfast/v1/backup/recovery:
    get:
      description: 'Listeners: server (`status`), etcd (any user), Consul (`operator:read`).'
      operationId: ShowBackupCode
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/backup.RecoveryStatus'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Describes the active recovery code for backups without revealing it.
      tags: [Backups and standbys]
    post:
      description: 'Listeners: server (`backup manage`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: CreateBackupCode
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.RecoveryAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Creates and activates a recovery code for backups in one step.
      tags: [Backups and standbys]
  /holdfast/v1/backup/recovery/commit:
    post:
      description: 'Listeners: server (`backup manage`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: CommitBackupCode
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeStep'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeState'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Activates a recovery code for backups, given a ticket.
      tags: [Backups and standbys]
  /holdfast/v1/backup/recovery/pending:
    post:
      description: 'Listeners: server (`backup manage`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: SetPendingBackupCode
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/backup.PendingCode'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {type: object}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Records the ID of a recovery code that was printed but is not confirmed yet, so that the status reports it.
      tags: [Backups and standbys]
  /holdfast/v1/backup/recovery/prepare:
    post:
      description: 'Listeners: server (`backup manage`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: PrepareBackupCode
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeStep'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeState'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Returns a ticket with which the caller can activate a recovery code for backups.
      tags: [Backups and standbys]
  /holdfast/v1/backup/recovery/withdraw:
    post:
      description: 'Listeners: server (`backup manage`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: WithdrawBackupCode
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeStep'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeState'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Ensures that a ticket can no longer activate a recovery code for backups.
      tags: [Backups and standbys]
  /holdfast/v1/backup/root-key:
    get:
      description: 'Listeners: server (`backup manage`).'
      operationId: SealedRootKey
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/backup.SealedRootKey'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns the key of the cluster's root CA, encrypted for the recovery code of the backups.
      tags: [Backups and standbys]
  /holdfast/v1/backup/rotate:
    post:
      description: 'Listeners: server (`backup manage`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: CreateBackupKeys
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.RecoveryAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Creates and activates a recovery code and a new signing key for backups in one step.
      tags: [Backups and standbys]
  /holdfast/v1/backup/rotate/commit:
    post:
      description: 'Listeners: server (`backup manage`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: CommitBackupKeys
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeStep'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeState'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Activates a recovery code and a new signing key for backups, given a ticket.
      tags: [Backups and standbys]
  /holdfast/v1/backup/rotate/prepare:
    post:
      description: 'Listeners: server (`backup manage`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: PrepareBackupKeys
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeStep'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeState'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Returns a ticket with which the caller can activate a recovery code and a new signing key for backups.
      tags: [Backups and standbys]
  /holdfast/v1/backup/rotate/withdraw:
    post:
      description: 'Listeners: server (`backup manage`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: WithdrawBackupKeys
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeStep'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeState'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Ensures that a ticket can no longer activate a recovery code and a new signing key for backups.
      tags: [Backups and standbys]
  /holdfast/v1/backup/schedule:
    get:
      description: 'Listeners: server (`status`), etcd (any user), Consul (`operator:read`).'
      operationId: BackupStatus
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/backup.Status'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Returns the backup schedule and its progress.
      tags: [Backups and standbys]
    post:
      description: 'Listeners: server (`backup manage`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: SetSchedule
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/backup.ScheduleRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/backup.Status'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Replaces or removes the backup schedule.
      tags: [Backups and standbys]
  /holdfast/v1/backup/schedule/change:
    post:
      description: 'Listeners: server (`backup manage`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: ChangeSchedule
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/backup.ScheduleChange'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/backup.ScheduleResult'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Creates the backup schedule or changes some of its settings.
      tags: [Backups and standbys]
  /holdfast/v1/ca/authorities:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: ListCAs
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/api.CAList'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Lists the CAs, except for the cluster's roots.
      tags: [Certificates]
    post:
      description: 'Listeners: server (`ca manage`).'
      operationId: CreateCA
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.CreateBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Info'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Creates a named CA.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: ShowCA
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Info'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Describes a CA.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/accept:
    post:
      description: 'Listeners: server (`ca manage`). Only admins can use the built-in CAs.'
      operationId: AcceptCA
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.AcceptBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Info'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Installs the certificate that an external CA has issued for a named CA.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/acme:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: ShowACME
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.ACMEAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns the ACME settings and directories of a CA.
      tags: [Certificates]
    post:
      description: 'Listeners: server (`ca manage`). Only admins can use the built-in CAs.'
      operationId: SetACME
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: previous, in: query, schema: {type: string}, description: 'Previous is the digest of the settings that the caller has read and edited. It is a query parameter, because earlier releases reject unknown fields.'}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.ACMEBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.ACMEAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Replaces the ACME settings of a CA.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/acme/keys:
    post:
      description: 'Listeners: server (`ca manage`). Only admins can use the built-in CAs.'
      operationId: CreateACMEKey
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.ACMEKey'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Creates a key for ACME's external account binding.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/certs:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: ListIssued
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: from, in: query, schema: {type: string}, description: the serial number at which the page starts.}
        - {name: pem, in: query, schema: {type: boolean, enum: [true]}, description: include the certificates themselves. Any value enables it; omit the parameter to disable it.}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.IssuedPage'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Lists a page of the certificates of a CA.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/certs/{id}:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: ShowCertificate
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: id, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.CertificateDetails'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Describes the certificate with a serial number.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/certs/search:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: SearchIssued
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: from, in: query, schema: {type: string}, description: the serial number at which the page starts.}
        - {name: pem, in: query, schema: {type: boolean, enum: [true]}, description: include the certificates themselves. Any value enables it; omit the parameter to disable it.}
        - {name: within, in: query, schema: {type: string}, description: 'the longest remaining lifetime, such as 30d.'}
        - {name: name, in: query, schema: {type: string}}
        - {name: by, in: query, schema: {type: string}, description: the requester.}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.IssuedPage'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Lists a page of the certificates of a CA that match a filter.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/confirm:
    post:
      description: 'Listeners: server (`ca manage`). Only admins can use the built-in CAs.'
      operationId: ConfirmCA
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {type: object}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Info'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Records that the copies of a CA's earlier ca.pem have been replaced.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/crl:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: FreshCRL
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: If-None-Match, in: header, schema: {type: string}}
      responses:
        "200":
          content: {application/pkix-crl: {schema: {type: string, format: binary}}}
          description: The request succeeded.
          headers: {ETag: {schema: {type: string}}}
        "304":
          description: The CRL still has the ETag in If-None-Match.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns the CRL of a CA, or its delta CRL for NAME.delta, and reissues the CRL first if that is due.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/delta:
    post:
      description: 'Listeners: server (`ca manage`). Only admins can use the built-in CAs.'
      operationId: SetDeltaCRL
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: keepOn, in: query, schema: {type: boolean}, description: 'KeepOn fails the request if delta CRLs are disabled, so that a change of the URLs cannot enable them. It is a query parameter, because earlier releases reject unknown fields.'}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/pki.DeltaSettings'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Info'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Configures the delta CRLs of a CA.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/end:
    post:
      description: 'Listeners: server (`ca manage`). Only admins can use the built-in CAs.'
      operationId: DisableCA
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.EndBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Info'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Stops a CA from issuing certificates, or undoes that.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/est:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: ShowEST
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.ESTAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns the EST settings and addresses of a CA.
      tags: [Certificates]
    post:
      description: 'Listeners: server (`ca manage`). Only admins can use the built-in CAs.'
      operationId: SetEST
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: previous, in: query, schema: {type: string}, description: as in ACMEBody.}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.ESTBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.ESTAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Replaces the EST settings of a CA.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/export:
    get:
      description: 'Listeners: server (`ca transfer`).'
      operationId: ExportCA
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: recipient, in: query, schema: {type: array, items: {type: string}}, description: age recipients that can decrypt the export.}
      responses:
        "200":
          content: {application/octet-stream: {schema: {type: string, format: binary}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Streams an encrypted copy of a CA, including its key.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/grants:
    post:
      description: 'Listeners: server (`ca manage`). Only admins can use the built-in CAs.'
      operationId: CreateGrant
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.GrantBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.GrantAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Grants the permission to request certificates from a CA.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/import:
    post:
      description: 'Listeners: server (`ca transfer`).'
      operationId: BeginImport
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.ImportBegin'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Import'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Begins the import of a CA.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/import/{id}/finish:
    post:
      description: 'Listeners: server (`ca transfer`).'
      operationId: FinishImport
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: id, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/pki.Portable'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Import'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Completes the import of a CA.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/import/{id}/records:
    post:
      description: 'Listeners: server (`ca transfer`).'
      operationId: ImportRecords
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: id, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.ImportRecords'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Import'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Adds certificate records to an import.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/policy:
    post:
      description: 'Listeners: server (`ca manage`). Only admins can use the built-in CAs.'
      operationId: SetPolicy
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.PolicyBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Info'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Replaces the policy of a CA.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/policy/try:
    post:
      description: 'Listeners: server (`ca read`).'
      operationId: TryPolicy
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.PolicyBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.PolicyTrial'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Reports which existing certificates a policy would reject.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/revoke:
    post:
      description: 'Listeners: server (`ca revoke`). Only admins can use the built-in CAs.'
      operationId: Revoke
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.RevokeBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.RevokeAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Revokes certificates.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/revoke/try:
    post:
      description: 'Listeners: server (`ca read`).'
      operationId: TryRevoke
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.TryRevokeBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.RevocationPreview'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Reports what the revocation of a certificate would do.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/rotation:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: CARotation
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: holders, in: query, schema: {type: boolean, enum: [true]}, description: also list the holders that block the next step. Any value enables it; omit the parameter to disable it.}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Rotation'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Reports on the rotation of a named CA.
      tags: [Certificates]
    post:
      description: 'Listeners: server (`ca manage`). Only admins can use the built-in CAs.'
      operationId: RotateCA
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.RotationBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Rotation'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Performs one step of the rotation of a named CA.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/sign:
    post:
      description: 'Listeners: server (`ca issue`). A client that holds a grant is also admitted. Only admins can use the built-in CAs.'
      operationId: Sign
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.SignBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.SignAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Issues a certificate.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/spiffe:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: SPIFFEBundle
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          content: {application/json: {schema: {}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns the trust bundle of a CA in SPIFFE format.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/swarm-root:
    get:
      description: 'Listeners: server (`ca manage`). Only admins can use the built-in CAs.'
      operationId: SwarmRoot
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.SwarmRoot'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns the certificate that a Docker swarm uses as its root.
      tags: [Certificates]
  /holdfast/v1/ca/authorities/{name}/swarms/{id}:
    post:
      description: 'Listeners: server (`ca manage`). Only admins can use the built-in CAs.'
      operationId: MoveSwarm
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: id, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.SwarmBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.SwarmAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Performs one step of migrating a Docker swarm to or from a CA.
      tags: [Certificates]
  /holdfast/v1/ca/certificates:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: ListCertificates
      parameters:
        - {name: window, in: query, schema: {type: string, description: 'Known values: "week", "month", "valid", "expired", "revoked", "all".'}}
        - {name: authority, in: query, schema: {type: string}, description: includes the previous generations; empty selects all CAs.}
        - {name: search, in: query, schema: {type: string}, description: 'part of a subject, an alternative name or a serial number.'}
        - {name: unrenewed, in: query, schema: {type: boolean, enum: [true]}, description: select only certificates in the state Unrenewed. Any value enables it; omit the parameter to disable it.}
        - {name: from, in: query, schema: {type: string}, description: CertificatePage.Next of the previous page.}
        - {name: limit, in: query, schema: {type: integer, format: int64, default: 100}}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.CertificatePage'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Lists a page of the certificates of all CAs by expiry time.
      tags: [Certificates]
  /holdfast/v1/ca/certificates/find:
    post:
      description: 'Listeners: server (`ca read`).'
      operationId: FindCertificates
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.FindCertificatesBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.CertificatePage'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Describes the given certificates.
      tags: [Certificates]
  /holdfast/v1/ca/grants:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: ListGrants
      parameters:
        - {name: authority, in: query, schema: {type: string}, description: empty selects all CAs.}
        - {name: from, in: query, schema: {type: string}, description: the ID at which the page starts.}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.GrantPage'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Lists a page of grants.
      tags: [Certificates]
  /holdfast/v1/ca/grants/{id}/certificates:
    post:
      description: 'Listeners: server (`ca revoke`).'
      operationId: RevokeGranted
      parameters:
        - {name: id, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.RevokeGrantBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.RevokedPage'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Revokes a page of the certificates of a revoked grant.
      tags: [Certificates]
  /holdfast/v1/ca/grants/{id}/revoke:
    post:
      description: 'Listeners: server (`ca revoke`).'
      operationId: RevokeGrant
      parameters:
        - {name: id, in: path, required: true, schema: {type: string}}
      requestBody:
        content: {application/json: {schema: {type: object}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Grant'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Revokes a grant.
      tags: [Certificates]
  /holdfast/v1/ca/log/entries:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: LogEntries
      parameters:
        - {name: size, in: query, required: true, schema: {type: integer, format: int64, minimum: 0}}
        - {name: from, in: query, required: true, schema: {type: integer, format: int64, minimum: 0}}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.LogEntries'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns a page of the certificate log, with inclusion proofs.
      tags: [Certificates]
  /holdfast/v1/ca/log/find:
    post:
      description: 'Listeners: server (`ca read`).'
      operationId: FindLogEntry
      parameters:
        - {name: size, in: query, required: true, schema: {type: integer, format: int64, minimum: 0}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/api.LogSearch'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.LogEntry'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns the log entry of a certificate, with its inclusion proof.
      tags: [Certificates]
  /holdfast/v1/ca/log/head:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: LogHead
      parameters:
        - {name: size, in: query, required: true, schema: {type: integer, format: int64, minimum: 0}}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.LogHead'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns the newest checkpoint of the certificate log, with a consistency proof.
      tags: [Certificates]
  /holdfast/v1/ca/rotation:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: ClusterRotation
      parameters:
        - {name: holders, in: query, schema: {type: boolean, enum: [true]}, description: also list the holders that block the next step. Any value enables it; omit the parameter to disable it.}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Rotation'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Reports on the rotation of the cluster CA.
      tags: [Certificates]
    post:
      description: 'Listeners: server (`key rotate`).'
      operationId: RotateClusterCA
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.RotationBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Rotation'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Performs one step of the rotation of the cluster CA.
      tags: [Certificates]
  /holdfast/v1/cluster-secret:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: SecretRotation
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.SecretRotation'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Reports on the latest rotation of the cluster secret.
      tags: [Keys]
    post:
      description: 'Listeners: server (`key rotate`).'
      operationId: RotateSecret
      requestBody:
        content: {application/json: {schema: {type: object}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.SecretRotation'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Rotates the cluster secret.
      tags: [Keys]
  /holdfast/v1/connections:
    get:
      description: 'Listeners: server (`ca read`).'
      operationId: ListConnections
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.Connected'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Lists the certificates that have open connections to the members.
      tags: [Certificates]
  /holdfast/v1/credentials:
    get:
      description: 'Listeners: server (`ca read`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: ListCredentials
      parameters:
        - {name: kind, in: query, schema: {type: string}}
        - {name: by, in: query, schema: {type: string}, description: the name of the creator.}
        - {name: admin, in: query, schema: {type: array, items: {type: string}}, description: serial numbers of admin certificates; selects credentials created with these certificates or their renewals.}
        - {name: shared, in: query, schema: {type: boolean, enum: [true]}, description: select only credentials with Credential.Shared set. Any value enables it; omit the parameter to disable it.}
        - {name: from, in: query, schema: {type: string}, description: CredentialPage.Next of the previous page.}
        - {name: outlets, in: query, schema: {type: boolean, enum: [true]}, description: select only the kinds in ExportTargetKinds. Any value enables it; omit the parameter to disable it.}
        - {name: unattributed, in: query, schema: {type: boolean, enum: [true]}, description: 'with By, also select the export targets whose creator is unknown. Any value enables it; omit the parameter to disable it.'}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.CredentialPage'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Lists a page of credentials.
      tags: [Access and audit]
  /holdfast/v1/credentials/revoke:
    post:
      description: 'Listeners: server (`ca revoke`), etcd (the role `root`), Consul (`acl:write`). Under `holdfast server`, only admins can revoke tokens and backup recipients.'
      operationId: RevokeCredential
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.RevokeCredentialBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.RevokedPage'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Revokes a join token, a join secret, a Consul token, a backup recipient, an ACME account or an ACME key.
      tags: [Access and audit]
  /holdfast/v1/diagnostics:
    post:
      description: 'Listeners: server (`debug read`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: CollectDiagnostics
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.DiagnosticsRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.Diagnostics'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Collects the status, metrics, configuration and profiles of every member that this member can reach. It needs no quorum.
      tags: [Cluster]
  /holdfast/v1/encryption/audit:
    post:
      description: 'Listeners: server (`encryption manage`).'
      operationId: AuditEncryption
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.StepRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.Step'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Counts a page of values by the key that encrypts them.
      tags: [Keys]
  /holdfast/v1/encryption/forget:
    post:
      description: 'Listeners: server (`encryption manage`).'
      operationId: ForgetEncryption
      requestBody:
        content: {application/json: {schema: {type: object}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {type: object}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Deletes the record that an encryption configuration was declared.
      tags: [Keys]
  /holdfast/v1/encryption/forget-keys:
    post:
      description: 'Listeners: server (`encryption manage`).'
      operationId: ForgetEncryptionKeys
      requestBody:
        content: {application/json: {schema: {type: object}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {type: object}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Deletes the names of keys that are not in the active encryption configuration.
      tags: [Keys]
  /holdfast/v1/encryption/rewrite:
    post:
      description: 'Listeners: server (`encryption manage`).'
      operationId: Reencrypt
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.StepRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.Step'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Encrypts a page of stale values with the current key.
      tags: [Keys]
  /holdfast/v1/encryption/status:
    get:
      description: 'Listeners: server (`encryption manage`).'
      operationId: EncryptionStatus
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.EncryptionStatus'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Describes the active encryption configuration.
      tags: [Keys]
  /holdfast/v1/encryption/stored:
    post:
      description: 'Listeners: server (`encryption manage`).'
      operationId: StoredValue
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.StoredRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.Stored'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns a value as it is stored, without decrypting it.
      tags: [Keys]
  /holdfast/v1/follow:
    get:
      description: 'Listeners: server (`follow`), etcd (the role `root`).'
      operationId: Follow
      parameters:
        - {name: standby, in: query, schema: {type: string}}
        - {name: recipient, in: query, schema: {type: string}, description: the age recipient to which the stream is encrypted.}
        - {name: public, in: query, schema: {type: array, items: {type: string}}, description: the standby's public addresses after a failover.}
        - {name: cluster, in: query, required: true, schema: {type: integer, format: uint64, minimum: 0}}
        - {name: after, in: query, required: true, schema: {type: integer, format: uint64, minimum: 0}}
        - {name: term, in: query, required: true, schema: {type: integer, format: uint64, minimum: 0}}
        - {name: digest, in: query, schema: {type: integer, format: uint64, minimum: 0}, description: A release without history digests omits Digest and Origin.}
        - {name: origin, in: query, schema: {type: integer, format: uint64, minimum: 0}}
      responses:
        "200":
          content: {application/octet-stream: {schema: {type: string, format: binary}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Continuously streams the data that a standby is missing.
      tags: [Backups and standbys]
  /holdfast/v1/gossip-key:
    get:
      description: 'Listeners: server (`key rotate`).'
      operationId: GossipKey
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.KeyAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns the gossip key.
      tags: [Keys]
    post:
      description: 'Listeners: server (`key rotate`).'
      operationId: RotateGossipKey
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/api.GossipStep'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.GossipRotation'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Rotates the gossip key of all agents.
      tags: [Keys]
  /holdfast/v1/hashes:
    get:
      description: 'Listeners: server (`hash`), etcd (the role `root`).'
      operationId: Hashes
      parameters:
        - {name: etcd, in: query, schema: {type: integer, format: int64, minimum: 1}}
        - {name: consul-kv, in: query, schema: {type: integer, format: int64, minimum: 1}}
        - {name: catalog, in: query, schema: {type: integer, format: int64, minimum: 1}}
        - {name: ca, in: query, schema: {type: integer, format: int64, minimum: 1}}
        - {name: system, in: query, schema: {type: integer, format: int64, minimum: 1}}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.HashesAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Returns checksums of the member's keyspaces, at the latest revisions or at those in a query such as ?catalog=7.
      tags: [Cluster]
  /holdfast/v1/host/credential:
    post:
      description: 'Listeners: admin socket. Only local admins are admitted.'
      operationId: HostCredential
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.HostCredential'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the admin socket of `holdfast server`, url: 'http://localhost'}
      summary: Returns the admin certificate and key of the member's host.
      tags: [Access and audit]
  /holdfast/v1/host/remove-key:
    post:
      description: 'Listeners: admin socket. Only local admins are admitted.'
      operationId: RemoveHostKeys
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.KeyRemoval'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the admin socket of `holdfast server`, url: 'http://localhost'}
      summary: Revokes and deletes the admin keys on the member's disk.
      tags: [Access and audit]
  /holdfast/v1/join:
    post:
      description: 'Listeners: server (`join manage`).'
      operationId: JoinCluster
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.JoinClusterRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.JoinedAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Moves the member from its unused cluster to the cluster that issued a join token.
      tags: [Cluster]
  /holdfast/v1/join-secret:
    post:
      description: 'Listeners: server (`join manage`).'
      operationId: RotateJoinSecret
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/pki.NewJoinSecret'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.JoinSecretRotation'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Records the ID of a new join secret, and revokes all other join secrets.
      tags: [Cluster]
  /holdfast/v1/kms/certificate:
    post:
      description: 'Listeners: server (`kms use`). Only admins can request another name than their own.'
      operationId: EnrollKMS
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/pki.EnrolRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.EnrolResponse'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Issues the certificate of a KMS plugin.
      tags: [Keys]
  /holdfast/v1/kms/decrypt:
    post:
      description: 'Listeners: server (`kms use`).'
      operationId: KMSDecrypt
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/pki.Sealed'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.Plain'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Decrypts a value with the KMS key that encrypted it.
      tags: [Keys]
  /holdfast/v1/kms/disable:
    post:
      description: 'Listeners: server (`encryption manage`).'
      operationId: DisableKMSKey
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/pki.DisableKeyRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.KeyChange'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Disables a previous KMS key.
      tags: [Keys]
  /holdfast/v1/kms/enable:
    post:
      description: 'Listeners: server (`encryption manage`).'
      operationId: EnableKMSKey
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/pki.EnableKeyRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.KeyEnabling'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Enables a disabled KMS key.
      tags: [Keys]
  /holdfast/v1/kms/encrypt:
    post:
      description: 'Listeners: server (`kms use`).'
      operationId: KMSEncrypt
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.Plain'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Sealed'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Encrypts a value with the current KMS key.
      tags: [Keys]
  /holdfast/v1/kms/keys:
    get:
      description: 'Listeners: server (`encryption manage`).'
      operationId: ListKMSKeys
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.KeyList'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Lists the KMS keys and their use.
      tags: [Keys]
  /holdfast/v1/kms/rotate:
    post:
      description: 'Listeners: server (`encryption manage`).'
      operationId: RotateKMSKey
      requestBody:
        content: {application/json: {schema: {type: object}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.KeyStatus'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Creates a KMS key and makes it the current key.
      tags: [Keys]
  /holdfast/v1/kms/status:
    get:
      description: 'Listeners: server (`kms use`).'
      operationId: KMSStatus
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.KeyStatus'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Identifies the current KMS key.
      tags: [Keys]
  /holdfast/v1/quotas:
    get:
      description: 'Listeners: server (`status`), etcd (any user), Consul (`operator:read`). A quota is listed only if the caller may read its prefix.'
      operationId: ListQuotas
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.QuotaList'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Lists the quotas of prefixes, and their use on this member.
      tags: [Cluster]
    post:
      description: 'Listeners: server (`quota manage`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: SetQuota
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.QuotaChange'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.QuotaChanged'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Sets or removes the quota of a prefix.
      tags: [Cluster]
  /holdfast/v1/read-only:
    post:
      description: 'Listeners: server (`read-only`), etcd (the role `root`).'
      operationId: SetReadOnly
      parameters:
        - {name: force, in: query, schema: {type: boolean, enum: [true]}, description: 'if not On, proceed even if the successor responds. Any value enables it; omit the parameter to disable it.'}
        - {name: withdraw, in: query, schema: {type: string}, description: 'if not On, proceed only if Withdraw matches the successor, which is aborting its failover.'}
        - {name: through, in: query, schema: {type: integer, format: uint64, minimum: 0}, description: 'with Withdraw, proceed only if read-only mode was last requested at or before this log index.'}
        - {name: abandon, in: query, schema: {type: boolean, enum: [true]}, description: 'with Withdraw, that failover may never make this cluster read-only again. Any value enables it; omit the parameter to disable it.'}
        - {name: failover, in: query, schema: {type: string}, description: 'with On or Abandon, the ID of an unplanned failover, if it has one.'}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.ReadOnlyChange'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.ReadOnlyAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Makes the cluster read-only or writable.
      tags: [Cluster]
  /holdfast/v1/readmit:
    post:
      description: 'Listeners: server (`join manage`).'
      operationId: ReadmitMember
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/pki.Readmission'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Readmitted'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Lets a member that an admin removed join again with the join secret.
      tags: [Cluster]
  /holdfast/v1/recovery:
    post:
      description: 'Listeners: server (`key rotate`).'
      operationId: CreateKeyringCode
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.RecoveryAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Creates and activates a recovery code for the member's keyring in one step.
      tags: [Keys]
  /holdfast/v1/recovery/commit:
    post:
      description: 'Listeners: server (`key rotate`), seal socket.'
      operationId: CommitKeyringCode
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeStep'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeState'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Activates a recovery code for the member's keyring, given a ticket.
      tags: [Keys]
  /holdfast/v1/recovery/prepare:
    post:
      description: 'Listeners: server (`key rotate`), seal socket.'
      operationId: PrepareKeyringCode
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeStep'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeState'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns a ticket with which the caller can activate a recovery code for the member's keyring.
      tags: [Keys]
  /holdfast/v1/recovery/withdraw:
    post:
      description: 'Listeners: server (`key rotate`), seal socket.'
      operationId: WithdrawKeyringCode
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeStep'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.CodeState'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Ensures that a ticket can no longer activate a recovery code for the member's keyring.
      tags: [Keys]
  /holdfast/v1/relatives:
    post:
      description: 'Listeners: server (`read-only`).'
      operationId: WatchRelative
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.Relative'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {type: object}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Makes the cluster report a related cluster while both accept writes.
      tags: [Cluster]
  /holdfast/v1/seal:
    post:
      description: 'Listeners: server (`key rotate`), seal socket.'
      operationId: Seal
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.SealRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.SealState'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Reports on, verifies or rotates the keys of a data directory.
      tags: [Keys]
  /holdfast/v1/standbys/forget:
    post:
      description: 'Listeners: server (`follow`), etcd (the role `root`).'
      operationId: ForgetStandby
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.ForgetRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {type: object}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Records that a standby, or the previous cluster of a failover, is permanently gone.
      tags: [Backups and standbys]
  /holdfast/v1/status:
    get:
      description: 'Listeners: server (`status`), etcd (any user), Consul (`operator:read`).'
      operationId: Status
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.Status'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Describes the member and assesses the health of its cluster.
      tags: [Cluster]
  /holdfast/v1/tokens:
    post:
      description: 'Listeners: server (`join manage`).'
      operationId: CreateJoinToken
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.TokenRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.TokenAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Creates a token with which a host joins the cluster.
      tags: [Cluster]
  /holdfast/v1/trust:
    get:
      description: 'Listeners: server. Every caller that the listener accepts is admitted.'
      operationId: OwnTrust
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Trust'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      summary: Returns the trust bundle for the issuer of the caller's certificate.
      tags: [Certificates]
  /holdfast/v1/undo/hold:
    post:
      description: 'Listeners: server, etcd, Consul. The caller must be allowed to read all keys with the prefix. The hold takes effect only if it may also write them.'
      operationId: HoldUndo
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.UndoHold'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.UndoHeld'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Keeps automatic compactions from discarding a revision for one minute, or for an hour if the undo has stopped.
      tags: [Cluster]
  /holdfast/v1/undo/locate:
    post:
      description: 'Listeners: server, etcd, Consul. The caller must be allowed to read all keys with the prefix.'
      operationId: LocateUndo
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.UndoTarget'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.UndoPoint'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Finds a time or a revision in the history of a keyspace.
      tags: [Cluster]
  /holdfast/v1/undo/read:
    post:
      description: 'Listeners: server, etcd, Consul. The caller must be allowed to read all keys with the prefix.'
      operationId: ReadUndo
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.UndoRead'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.UndoPage'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Returns a page of the keys with a prefix at a revision, or of its deleted keys with their last values.
      tags: [Cluster]
  /holdfast/v1/undo/write:
    post:
      description: 'Listeners: server, etcd, Consul. The caller must be allowed to read all keys with the prefix, and to write the keys that it changes.'
      operationId: WriteUndo
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.UndoWrite'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.UndoResult'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Writes or deletes each of the keys that no other write has changed.
      tags: [Cluster]
  /holdfast/v1/upgrade:
    get:
      description: 'Listeners: server (`status`), etcd (any user), Consul (`operator:read`).'
      operationId: ShowUpgrade
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.UpgradeStatus'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Returns the feature level and any upgrade in progress.
      tags: [Cluster]
  /holdfast/v1/upgrade/finish:
    post:
      description: 'Listeners: server (`upgrade finish`), etcd (the role `root`), Consul (`acl:write`).'
      operationId: FinishUpgrade
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.UpgradeStatus'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Raises the feature level immediately.
      tags: [Cluster]
  /holdfast/v1/usage:
    get:
      description: 'Listeners: server (`usage read`), etcd (the role `root`), Consul (`operator:read`).'
      operationId: ShowUsage
      parameters:
        - {name: lease, in: query, schema: {type: integer, format: uint64, minimum: 0}, description: selects the caller that holds the lease with this decimal ID.}
        - {name: session, in: query, schema: {type: string}, description: selects the caller that holds the Consul session with this ID.}
        - {name: holders, in: query, schema: {type: string}, description: 'Holders lists the IDs of leases, as 16 hexadecimal digits, and of sessions, separated by commas. The response then has their holders instead of counters.'}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.Usage'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Returns the sum of the members' counters for each caller. It needs no quorum.
      tags: [Cluster]
  /holdfast/v1/usage/prefix:
    get:
      description: 'Listeners: server, etcd, Consul. The caller must be allowed to read all keys with the prefix.'
      operationId: MeasurePrefix
      parameters:
        - {name: keyspace, in: query, schema: {type: string}, description: 'etcd or consul-kv; the default is etcd, except on Consul servers.'}
        - {name: prefix, in: query, schema: {type: string}}
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: 'the most children to list; the default is 20, and the maximum 1,000.'}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.PrefixReport'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      security: [{}, {token: []}]
      summary: Scans a prefix on this member, and returns its size and its largest children.
      tags: [Cluster]
  /livez:
    get:
      description: 'Listeners: public port. Every caller that the listener accepts is admitted.'
      operationId: Live
      responses:
        "200":
          content: {text/plain: {schema: {type: string, format: binary}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the public port of `holdfast server`, url: 'https://localhost:2378'}
      summary: Reports that the member is running.
      tags: [Public port]
  /reseed:
    post:
      description: 'Listeners: control socket. Only root and the standby''s user can open the socket.'
      operationId: Reseed
      responses:
        "200":
          content: {application/json: {schema: {type: object, description: Contains either a value or an error., properties: {error: {type: string}, hint: {type: string}, kind: {type: integer, format: uint8, minimum: 0}, value: {$ref: '#/components/schemas/admin.Reseeded'}}}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the control socket of a standby, url: 'http://localhost'}
      summary: Sets the standby's copy aside and starts a new copy.
      tags: [Standby control]
  /status:
    get:
      description: 'Listeners: control socket. Only root and the standby''s user can open the socket.'
      operationId: StandbyStatus
      responses:
        "200":
          content: {application/json: {schema: {type: object, description: Contains either a value or an error., properties: {error: {type: string}, hint: {type: string}, kind: {type: integer, format: uint8, minimum: 0}, value: {$ref: '#/components/schemas/admin.StandbyStatus'}}}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the control socket of a standby, url: 'http://localhost'}
      summary: Describes the standby and whether it is ready for a failover.
      tags: [Standby control]
  /take-over:
    post:
      description: 'Listeners: control socket. Only root and the standby''s user can open the socket.'
      operationId: TakeOver
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.TakeOver'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {type: object, description: Contains either a value or an error., properties: {error: {type: string}, hint: {type: string}, kind: {type: integer, format: uint8, minimum: 0}, value: {$ref: '#/components/schemas/admin.TakenOver'}}}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the control socket of a standby, url: 'http://localhost'}
      summary: Fails over to the standby.
      tags: [Standby control]
  /v1/check-in:
    post:
      description: 'Listeners: public port. The request must be signed with the certificate''s key.'
      operationId: CheckIn
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/pki.CheckIn'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {type: object}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the public port of `holdfast server`, url: 'https://localhost:2378'}
      summary: Records which trust bundle a certificate's host has installed.
      tags: [Public port]
  /v1/crl/{file}:
    get:
      description: 'Listeners: public port. Every caller that the listener accepts is admitted.'
      operationId: PublicCRL
      parameters:
        - {name: file, in: path, required: true, schema: {type: string}}
        - {name: present, in: query, schema: {type: boolean, enum: [true]}, description: 'Present selects the CRL of the current signing key, even at a URL that appears in certificates of the previous key. Any value enables it; omit the parameter to disable it.'}
        - {name: If-None-Match, in: header, schema: {type: string}}
      responses:
        "200":
          content: {application/pkix-crl: {schema: {type: string, format: binary}}}
          description: The request succeeded.
          headers: {ETag: {schema: {type: string}}}
        "304":
          description: The CRL still has the ETag in If-None-Match.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the public port of `holdfast server`, url: 'https://localhost:2378'}
      summary: Returns the CRL of a CA, as the file NAME.crl.
      tags: [Public port]
  /v1/join:
    get:
      description: 'Listeners: public port. Every caller that the listener accepts is admitted.'
      operationId: ClusterID
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.ClusterAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the public port of `holdfast server`, url: 'https://localhost:2378'}
      summary: Identifies the cluster that accepts new members at this address.
      tags: [Public port]
    post:
      description: 'Listeners: public port. The request must contain a join token.'
      operationId: Join
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/pki.JoinRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.JoinResponse'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the public port of `holdfast server`, url: 'https://localhost:2378'}
      summary: Admits a new member.
      tags: [Public port]
  /v1/renew:
    get:
      description: 'Listeners: public port. Every caller that the listener accepts is admitted.'
      operationId: Nonce
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.NonceAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the public port of `holdfast server`, url: 'https://localhost:2378'}
      summary: Returns a nonce that is valid for a renewal or a check-in within 30 seconds.
      tags: [Public port]
    post:
      description: 'Listeners: public port. The request must be signed with the certificate''s key.'
      operationId: Renew
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/pki.RenewRequest'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.SignAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the public port of `holdfast server`, url: 'https://localhost:2378'}
      summary: Renews a certificate.
      tags: [Public port]
  /v1/root:
    get:
      description: 'Listeners: public port. Every caller that the listener accepts is admitted.'
      operationId: Roots
      responses:
        "200":
          content: {application/x-pem-file: {schema: {type: string, format: binary}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the public port of `holdfast server`, url: 'https://localhost:2378'}
      summary: Returns the root certificate or, during a rotation, both roots with the signing root first.
      tags: [Public port]
  /v1/sign:
    post:
      description: 'Listeners: public port. The request must contain a request token or an OIDC token.'
      operationId: RequestCertificate
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/admin.RequestBody'}}}
        required: true
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/admin.SignAnswer'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the public port of `holdfast server`, url: 'https://localhost:2378'}
      summary: Issues a certificate under a grant.
      tags: [Public port]
  /v1/spiffe/{name}:
    get:
      description: 'Listeners: public port. Every caller that the listener accepts is admitted.'
      operationId: PublicSPIFFEBundle
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          content: {application/json: {schema: {}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the public port of `holdfast server`, url: 'https://localhost:2378'}
      summary: Returns the trust bundle of a CA in SPIFFE format.
      tags: [Public port]
  /v1/trust/{name}:
    get:
      description: 'Listeners: public port. Every caller that the listener accepts is admitted.'
      operationId: Trust
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          content: {application/json: {schema: {$ref: '#/components/schemas/pki.Trust'}}}
          description: The request succeeded.
        default: {$ref: '#/components/responses/Error'}
      servers:
        - {description: the public port of `holdfast server`, url: 'https://localhost:2378'}
      summary: Returns the trust bundle of a CA and the addresses of the members.
      tags: [Public port]
components:
  responses:
    Error:
      content: {application/json: {schema: {$ref: '#/components/schemas/admin.Problem'}}, text/plain: {schema: {type: string}}}
      description: The request failed.
  schemas:
    admin.ACMEBody:
      type: object
      properties:
        declared: {type: boolean, description: as in PolicyBody.}
        external: {type: boolean, description: require external account binding.}
        networks: {type: array, description: networks that validation may connect to; empty allows all that are not blocked., items: {type: string, description: 'A network, such as 10.0.0.0/8.'}}
        "on": {type: boolean}
        profiles: {type: array, description: 'selectable profiles, default first; empty means "server".', items: {type: string}}
        resolver: {type: string, description: 'IP:PORT of a DNS server; empty uses the member''s resolver.'}
    admin.AcceptBody:
      type: object
      properties:
        chain: {type: string, description: PEM.}
    admin.AccessAdd:
      type: object
      properties:
        adopt: {type: boolean, description: accept existing credentials with the name.}
        consulToken: {$ref: '#/components/schemas/admin.ConsulToken'}
        declared: {type: boolean, description: 'Declared refuses to create a subject whose name has ever been removed, and to restore a permission that was withdrawn by hand.'}
        existing: {type: boolean, description: 'the password has been in use, so it must not be given to a new user.'}
        name: {type: string}
        password: {type: string, description: 'The remaining fields apply only under `holdfast etcd`. of a new user; if empty, the user has no password.'}
        roles: {type: array, items: {type: string}}
        rules: {type: array, items: {$ref: '#/components/schemas/admin.Rule'}}
        update: {type: boolean, description: replace the permissions of an existing subject.}
    admin.AccessAdded:
      type: object
      required: [name, kind, equivalentToAdmin, created, authEnabled]
      properties:
        adopted: {type: array, description: existing credentials that share the permissions., items: {type: string}}
        authEnabled: {type: boolean}
        consul: {type: string, description: 'the URL of this member''s Consul API, if it has one.'}
        created: {type: boolean}
        endpoints: {type: array, description: the client URLs of all members., items: {type: string}}
        equivalentToAdmin: {type: boolean}
        granted: {type: array, description: what an update added., items: {type: string}}
        kind: {type: string}
        name: {type: string}
        passwordMatches: {type: boolean, description: the stored hash is that of AccessAdd.Password.}
        roles: {type: array, items: {type: string}}
        rules: {type: array, items: {$ref: '#/components/schemas/admin.Rule'}}
        withdrawn: {type: array, description: what an update removed., items: {type: string}}
    admin.AccessCheck:
      type: object
      properties:
        kind: {type: string}
        name: {type: string, description: 'on a Consul agent, the accessor ID of a token.'}
        prefix: {type: boolean, description: the resource consists of all names with the prefix.}
        resource: {type: string}
        verb: {type: string}
    admin.AccessDecision:
      type: object
      required: [allowed, permission, reason]
      properties:
        allowed: {type: boolean}
        permission: {type: string}
        reason: {type: string, description: 'the rule, role or default that decides.'}
    admin.AccessList:
      type: object
      required: [mode, authEnabled, identities]
      properties:
        adminGroups: {type: array, description: AdminGroups is set only if the request gave no name. Unlisted names the members that did not report their group., items: {$ref: '#/components/schemas/admin.AdminGroup'}}
        authEnabled: {type: boolean, description: whether etcd's user authentication is enabled.}
        etcdRoles: {type: array, description: EtcdRoles includes the roles that no user has. It is set only if the request gave no name., items: {$ref: '#/components/schemas/admin.EtcdRole'}}
        identities: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.Identity'}}
        mode: {type: string}
        removed: {type: array, description: Removed lists the names that have ever been removed. It is set only on request., items: {type: string}}
        unlistedMembers: {type: array, items: {type: string}}
        withdrawn: {type: array, description: Withdrawn identifies the permissions and settings that were taken away by hand. It is set with Removed., items: {type: string}}
    admin.AccessRemove:
      type: object
      properties:
        from: {type: string, description: AccessRemoved.Next of the previous response.}
        kind: {type: string, description: required if several identities have the name.}
        name: {type: string}
        unrecorded: {type: boolean, description: 'Unrecorded accepts an identity of which the cluster has no record. Without Kind, it covers the unrecorded certificates of every kind.'}
    admin.AccessRemoved:
      type: object
      required: [name, kind, revoked]
      properties:
        consulTokens: {type: array, items: {type: string}}
        etcdUser: {type: boolean, description: an etcd user was deleted.}
        grants: {type: array, description: IDs of the revoked grants., items: {type: string}}
        joinTokens: {type: array, description: IDs of the revoked join tokens., items: {type: string}}
        kind: {type: string}
        name: {type: string}
        next: {type: string, description: Next is set if the removal is not complete. The client must repeat the request with it.}
        revoked: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.Revoked'}}
        roles: {type: array, description: the built-in roles that the identity had., items: {type: string}}
        standbys: {type: array, description: the standbys that no longer follow the cluster., items: {type: string}}
        unenforced: {type: boolean, description: Unenforced is set under `holdfast etcd` while user authentication is disabled.}
        unrecorded: {type: boolean, description: 'Unrecorded is true if no identity was removed, only unrecorded certificates.'}
    admin.AccessSelf:
      type: object
      required: [mode, name, kind]
      properties:
        actions: {type: array, description: the administrative actions that the caller may perform., items: {type: string}}
        authEnabled: {type: boolean, description: Earlier releases omit the remaining fields. whether etcd's user authentication is enabled.}
        etcdUser: {$ref: '#/components/schemas/admin.EtcdUser'}
        keys: {$ref: '#/components/schemas/admin.KeyAccess'}
        kind: {type: string}
        mode: {type: string}
        name: {type: string}
        subject: {$ref: '#/components/schemas/admin.Permissions'}
    admin.AdminGroup:
      type: object
      required: [group, member]
      properties:
        group: {type: string}
        member: {type: string}
    admin.ApplyOutcome:
      type: object
      properties:
        file: {type: string}
        problem: {type: string, description: why the cluster does not match the file; empty if it does.}
        watch: {type: boolean, description: the run belongs to `holdfast apply --watch`.}
    admin.AuditExport:
      type: object
      required: [target, sent, pending, failures]
      properties:
        error: {type: string, description: error of the last attempt.}
        failures: {type: integer, format: uint64, minimum: 0, description: failed attempts since the member started.}
        missed: {type: integer, format: uint64, minimum: 0, description: events deleted from the audit log before they could be sent.}
        missedAt: {type: string, format: date-time, description: when missed events were last detected.}
        pending: {type: integer, format: uint64, minimum: 0, description: events not yet delivered.}
        sent: {type: integer, format: uint64, minimum: 0, description: sequence number of the last delivered event.}
        since: {type: string, format: date-time, description: when the oldest pending event started waiting.}
        target: {type: string}
    admin.AuditReport:
      type: object
      required: [member, name, key, newest]
      properties:
        begin: {type: string, format: date-time}
        end: {type: string, format: date-time}
        events: {type: integer, format: uint64, minimum: 0}
        files: {type: integer, format: int64}
        first: {type: integer, format: uint64, minimum: 0}
        key: {type: string, description: hexadecimal key that verifies signed lines.}
        last: {type: integer, format: uint64, minimum: 0}
        member: {type: string}
        name: {type: string}
        newest: {type: integer, format: uint64, minimum: 0}
        prefixes: {type: array, description: 'Prefixes lists the prefixes of the keys whose reads and writes the member records. Only the route audit/key sets it, and earlier releases omit it.', items: {type: string}}
    admin.CallerUsage:
      type: object
      required: [kind, name, requests, errors, bytesRead, bytesWritten, workSeconds, renewals, checkUpdates, connections, watches, leases, sessions]
      properties:
        bytesRead: {type: integer, format: uint64, minimum: 0, description: sent to the caller.}
        bytesWritten: {type: integer, format: uint64, minimum: 0, description: received in the caller's writes.}
        checkUpdates: {type: integer, format: uint64, minimum: 0, description: writes of health checks to the catalog.}
        connections: {type: integer, format: int64, description: The following fields are current values.}
        errors: {type: integer, format: uint64, minimum: 0}
        kind: {type: string, description: 'Kind is subject, user, certificate, token or address. It is other for the sum of the callers that exceed the limit of a member''s table.'}
        leases: {type: integer, format: int64}
        name: {type: string, description: a token appears as its accessor ID.}
        renewals: {type: integer, format: uint64, minimum: 0, description: of certificates.}
        requests: {type: integer, format: uint64, minimum: 0, description: The following fields are totals.}
        sessions: {type: integer, format: int64}
        watches: {type: integer, format: int64, description: including blocking queries.}
        workSeconds: {type: number, format: double, description: time in turns for expensive work.}
    admin.ClusterAnswer:
      type: object
      required: [cluster]
      properties:
        cluster: {type: string, pattern: '^-?[0-9]+$'}
    admin.CodeState:
      type: object
      required: [ticket, inForce]
      properties:
        inForce: {type: array, nullable: true, description: IDs of the active recovery codes after the step., items: {type: string}}
        ticket: {type: string}
    admin.CodeStep:
      type: object
      properties:
        code: {type: string, description: 'the new recovery code, a secret; commit step only.'}
        ticket: {type: string, description: returned by the prepare step.}
        unconfirmed: {type: boolean, description: report a code for backups as pending; commit step only.}
    admin.Connected:
      type: object
      required: [certificates]
      properties:
        certificates: {type: object, nullable: true, description: 'Certificates holds the connections by CA and serial number. In requests between members, the CA is identified by the digest of the issuer''s key.', additionalProperties: {type: object, additionalProperties: {type: array, items: {$ref: '#/components/schemas/pki.Connections'}}}}
        missing: {type: object, description: Missing maps each member that did not report its connections to the cause of the failure., additionalProperties: {type: string}}
    admin.ConsulToken:
      type: object
      properties:
        digest: {type: string, description: 'SHA-256 of the secret, in hexadecimal.'}
        expires: {type: string, format: date-time}
    admin.Count:
      type: object
      required: [stored, keys]
      properties:
        example: {type: string, format: byte}
        failure: {type: string}
        foreign: {type: boolean, description: 'encrypted by a client, and stored unchanged.'}
        keys: {type: integer, format: int64}
        resource: {type: string}
        stale: {type: boolean}
        stored: {type: string}
    admin.CreateBody:
      type: object
      properties:
        crlLife: {type: string, description: 'A duration, such as 12h or 90d.'}
        crlURLs: {type: array, items: {type: string}}
        existing: {type: boolean, description: 'Existing creates nothing, and returns the CA if it is usable and has these settings.'}
        issuerURLs: {type: array, items: {type: string}}
        key: {type: string}
        life: {type: string, description: 'A duration, such as 12h or 90d.'}
        mode: {type: string, description: 'Known values: "root", "role", "internal", "self-signed", "external".'}
        name: {type: string}
        names: {$ref: '#/components/schemas/certs.Constraints'}
        ocspURLs: {type: array, items: {type: string}}
        policy: {$ref: '#/components/schemas/certs.Policy'}
        subject: {type: string, description: /C=DE/O=Example/CN=name.}
    admin.Declaration:
      type: object
      properties:
        entry: {type: string, description: subjects.NAME or grants.ID.}
        files: {type: array, nullable: true, description: empty if an admin keeps the entry without a file., items: {$ref: '#/components/schemas/admin.DeclaringFile'}}
    admin.Declarations:
      type: object
      properties:
        delete: {type: array, description: 'in a request, the entries whose records are deleted.', items: {type: string}}
        entries: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.Declaration'}}
    admin.DeclaringFile:
      type: object
      properties:
        missing: {type: string, format: date-time, description: when a run first found that the file lacks the entry.}
        name: {type: string}
    admin.DiagnosticFile:
      type: object
      required: [name]
      properties:
        data: {type: string, format: byte}
        error: {type: string}
        name: {type: string}
    admin.Diagnostics:
      type: object
      required: [member, members]
      properties:
        member: {type: string, description: ID of the member that asked the others.}
        members: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.MemberDiagnostics'}}
    admin.DiagnosticsRequest:
      type: object
      properties:
        cpuProfileMillis: {type: integer, format: int64, description: 'at most 60,000; 0 omits the CPU profile.'}
    admin.DryRun:
      type: object
      required: [dryRun, former, revision, complete, codeChecked]
      properties:
        advice: {type: array, description: about the Consul agents that would not follow., items: {$ref: '#/components/schemas/admin.StatusNeed'}}
        codeChecked: {type: boolean, description: 'a recovery code was given, and is correct.'}
        complete: {type: boolean, description: no acknowledged write would be lost.}
        covered: {type: string, format: date-time, description: 'unless Complete, writes after this time may be lost.'}
        diverged: {type: boolean}
        dryRun: {type: boolean, description: always true; distinguishes the result from TakenOver.}
        former: {type: string}
        revision: {type: integer, format: int64}
    admin.ESTAnswer:
      type: object
      required: ["on"]
      properties:
        addresses: {type: array, description: one per member., items: {type: string}}
        "on": {type: boolean}
        profile: {type: string, description: 'profile for initial enrollment, since EST requests cannot select one.'}
    admin.ESTBody:
      type: object
      properties:
        declared: {type: boolean, description: as in PolicyBody.}
        "on": {type: boolean}
        profile: {type: string, description: 'profile for initial enrollment, since EST requests cannot select one.'}
    admin.EncryptionStatus:
      type: object
      required: [declared, inForce, members, same]
      properties:
        declared: {type: boolean, description: whether a configuration was ever declared.}
        failure: {type: string}
        inForce: {type: integer, format: int64, description: 'revision of the active configuration, or 0 if there is none.'}
        member: {type: string, description: the member that declared the active configuration.}
        members: {type: integer, format: int64, description: number of members that declare a configuration.}
        prefix: {type: string, description: key prefix to which the configuration applies.}
        same: {type: integer, format: int64, description: number of members that declare the active configuration.}
    admin.EndBody:
      type: object
      properties:
        undo: {type: boolean}
    admin.EtcdRole:
      type: object
      required: [name]
      properties:
        name: {type: string}
        rules: {type: array, items: {$ref: '#/components/schemas/admin.Rule'}}
    admin.EtcdUser:
      type: object
      required: [password]
      properties:
        password: {type: boolean}
        roles: {type: array, items: {$ref: '#/components/schemas/admin.EtcdRole'}}
    admin.FindCertificatesBody:
      type: object
      properties:
        certificates: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.CertificateName'}}
    admin.ForgetRequest:
      type: object
      properties:
        standby: {type: string}
    admin.GossipRotation:
      type: object
      required: [agents, checked]
      properties:
        agents: {type: integer, format: int64, description: number of agents that use the new key.}
        away: {type: array, description: agents that are down and cannot fetch the key., items: {type: string}}
        behind: {type: array, description: live agents without which the rotation was finished., items: {type: string}}
        byGossip: {type: boolean, description: 'the key was sent under the previous key, not over RPC.'}
        checked: {type: boolean, description: 'the member has checked for revoked hosts, which earlier releases do not.'}
        enrolled: {type: array, description: agents that enrolled since a holder of a previous key was revoked., items: {type: string}}
        exposed: {type: array, description: revoked hosts that may know the new key., items: {type: string}}
        former: {type: integer, format: int64, description: number of previous keys kept for the agents in Away.}
    admin.GrantBody:
      type: object
      properties:
        cfssl: {type: boolean, description: return a cfssl auth key instead of a token.}
        client: {type: boolean, description: 'if true, To is the common name of a client certificate; if false, the response contains a token.'}
        dryRun: {type: boolean, description: 'DryRun creates nothing, and tests only the caller''s permission and the OIDC issuer.'}
        existing: {type: boolean, description: 'Existing creates nothing, and returns the client''s grant if it is usable and has these settings.'}
        expires: {type: string, format: date-time, description: 'with Name, an alternative to Life.'}
        life: {type: string, description: 'A duration, such as 12h or 90d.'}
        limits: {$ref: '#/components/schemas/certs.Limits'}
        name: {type: string, description: 'Name declares a client or OIDC grant: the request updates the grant with that name if it exists, and fails if it was revoked. Life then counts from the creation of the grant.'}
        oidc: {$ref: '#/components/schemas/idtoken.Issuer'}
        to: {type: string}
        uses: {type: integer, format: int64}
    admin.HashesAnswer:
      type: object
      required: [member, applied, all, spaces]
      properties:
        all: {type: string, description: 'covers users, roles, members, alarms and every key space.'}
        applied: {type: integer, format: uint64, minimum: 0, description: log index at which All was computed; 0 if All is not comparable.}
        member: {type: string}
        spaces: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.SpaceHash'}}
    admin.Holder:
      type: object
      required: [id, kind, name]
      properties:
        id: {type: string}
        kind: {type: string, description: as in CallerUsage.}
        name: {type: string}
    admin.HostCredential:
      type: object
      required: [ca, cert, key]
      properties:
        ca: {type: string, description: PEM.}
        cert: {type: string, description: PEM.}
        endpoints: {type: array, items: {type: string}}
        key: {type: string, description: PEM.}
    admin.Identity:
      type: object
      required: [name, kind, managed, equivalentToAdmin, certificates]
      properties:
        certificates: {type: integer, format: int64, description: certificates that are valid or renewable.}
        credentials: {type: array, description: Credentials lists the certificates and grants. It is set only if the request gave a name., items: {$ref: '#/components/schemas/pki.Credential'}}
        equivalentToAdmin: {type: boolean}
        etcdUser: {$ref: '#/components/schemas/admin.EtcdUser'}
        expires: {type: string, format: date-time, description: of the certificate that expires last.}
        kind: {type: string}
        lastUsed: {type: string, format: date-time, description: of the credential that was used last.}
        managed: {type: boolean, description: Managed reports whether `holdfast access add` created or adopted the identity.}
        name: {type: string}
        roles: {type: array, items: {type: string}}
        rules: {type: array, items: {$ref: '#/components/schemas/admin.Rule'}}
        standbys: {type: array, description: the standbys that follow the cluster as this identity., items: {type: string}}
    admin.ImportBegin:
      type: object
      properties:
        authority: {$ref: '#/components/schemas/pki.Portable'}
        records: {type: integer, format: int64}
    admin.ImportRecords:
      type: object
      properties:
        from: {type: integer, format: int64}
        records: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.PortableRecord'}}
    admin.JoinClusterRequest:
      type: object
      properties:
        token: {type: string}
    admin.JoinedAnswer:
      type: object
      required: [left, cluster, member]
      properties:
        cluster: {type: string, description: the cluster that the member joined.}
        existing: {type: boolean, description: 'the member had already joined with this token, and Left is empty.'}
        left: {type: string, description: the cluster that the member left.}
        member: {type: string, description: the member's ID in the new cluster.}
    admin.KeyAccess:
      type: object
      properties:
        read: {type: array, items: {$ref: '#/components/schemas/admin.KeyRange'}}
        write: {type: array, items: {$ref: '#/components/schemas/admin.KeyRange'}}
    admin.KeyAnswer:
      type: object
      required: [key]
      properties:
        key: {type: string}
    admin.KeyRange:
      type: object
      properties:
        end: {type: string, format: byte, description: absent if the range has no upper bound.}
        start: {type: string, format: byte}
    admin.KeyRemoval:
      type: object
      required: [cluster, socket, revoked, deleted]
      properties:
        cluster: {type: string}
        deleted: {type: array, nullable: true, description: key files., items: {type: string}}
        notes: {type: array, description: 'Notes name the keys that were kept, or that were deleted but could not be revoked.', items: {type: string}}
        revoked: {type: array, nullable: true, description: serial numbers of the certificates that this request revoked., items: {type: string}}
        socket: {type: string}
    admin.MemberDiagnostics:
      type: object
      required: [id, name]
      properties:
        error: {type: string, description: why there are no files.}
        files: {type: array, items: {$ref: '#/components/schemas/admin.DiagnosticFile'}}
        id: {type: string}
        name: {type: string}
    admin.NonceAnswer:
      type: object
      required: [nonce]
      properties:
        nonce: {type: string, format: byte, nullable: true}
    admin.Permissions:
      type: object
      properties:
        roles: {type: array, items: {type: string}}
        rules: {type: array, items: {$ref: '#/components/schemas/admin.Rule'}}
    admin.Plain:
      type: object
      properties:
        plaintext: {type: string, format: byte, nullable: true}
    admin.PolicyBody:
      type: object
      properties:
        declared: {type: boolean, description: refuse to restore a value that was replaced by hand.}
        from: {type: string, description: 'for a dry run, the serial number at which the page starts.'}
        policy: {$ref: '#/components/schemas/certs.Policy'}
        revision: {type: integer, format: int64, description: revision of the Info that the policy is based on; 0 skips the check.}
    admin.PrefixReport:
      type: object
      required: [keyspace, total, children, other]
      properties:
        children: {type: array, nullable: true, description: 'Children are keys, and prefixes that end with the next slash, with the largest first.', items: {$ref: '#/components/schemas/admin.PrefixUsage'}}
        keyspace: {type: string}
        other: {$ref: '#/components/schemas/admin.PrefixUsage'}
        total: {$ref: '#/components/schemas/admin.PrefixUsage'}
    admin.PrefixUsage:
      type: object
      required: [prefix, keys, bytes, historyBytes]
      properties:
        bytes: {type: integer, format: int64, description: the latest versions.}
        historyBytes: {type: integer, format: int64, description: 'earlier versions and deletions, until a compaction.'}
        keys: {type: integer, format: int64}
        prefix: {type: string}
    admin.Problem:
      type: object
      required: [kind, error]
      properties:
        error: {type: string}
        hint: {type: string}
        kind: {type: integer, format: uint8, minimum: 0}
    admin.Quota:
      type: object
      required: [keyspace, prefix, limitBytes, usedBytes, refusedWrites]
      properties:
        keyspace: {type: string}
        limitBytes: {type: integer, format: int64}
        measuring: {type: boolean, description: a scan has yet to correct usedBytes.}
        prefix: {type: string}
        refusedWrites: {type: integer, format: int64, description: 'by this member, since its start.'}
        usedBytes: {type: integer, format: int64, description: including history.}
    admin.QuotaChange:
      type: object
      properties:
        keyspace: {type: string, description: 'etcd or consul-kv; the default is etcd, except on Consul servers.'}
        limitBytes: {type: integer, format: int64, description: 0 removes the quota.}
        prefix: {type: string}
    admin.QuotaChanged:
      type: object
      required: [keyspace, previousLimitBytes, automaticCompaction]
      properties:
        automaticCompaction: {type: boolean, description: Compacts is false if only a client's compaction frees the history of the keyspace.}
        keyspace: {type: string}
        previousLimitBytes: {type: integer, format: int64, description: 0 if the prefix had no quota.}
    admin.QuotaList:
      type: object
      required: [quotas, hidden, automaticCompaction]
      properties:
        automaticCompaction: {type: boolean, description: whether the member compacts etcd keys automatically.}
        hidden: {type: integer, format: int64, description: the number of other quotas.}
        quotas: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.Quota'}}
    admin.ReadOnlyAnswer:
      type: object
      required: [index]
      properties:
        index: {type: string, pattern: '^-?[0-9]+$'}
        stale: {type: boolean, description: 'nothing was withdrawn, because Through is less than Index.'}
    admin.ReadOnlyChange:
      type: object
      properties:
        cluster: {type: string, pattern: '^-?[0-9]+$', description: expected cluster ID; 0 matches any cluster.}
        "on": {type: boolean}
        successor: {type: string, description: 'if On, the cluster to fail over to.'}
    admin.RecoveryAnswer:
      type: object
      required: [code]
      properties:
        code: {type: string}
        member: {type: string, description: the member whose keyring the code opens.}
    admin.Relative:
      type: object
      properties:
        name: {type: string}
    admin.RequestBody:
      type: object
      properties:
        authority: {type: string, description: defaults to the token's CA.}
        csr: {type: string, description: PEM.}
        existing: {type: string, description: 'Existing is a PEM certificate. If it is set, nothing is issued, and the response contains that certificate if it is valid and matches the request.'}
        hosts: {type: array, description: defaults to the hosts in the CSR., items: {type: string}}
        life: {type: string, description: 'A duration, such as 12h or 90d.'}
        oidcToken: {type: string, description: alternative to Token.}
        profile: {type: string}
        subject: {type: string, description: defaults to the subject in the CSR.}
        token: {type: string}
    admin.Reseeded:
      type: object
      properties:
        cluster: {type: string, description: the cluster that is now followed.}
        setAside: {type: string, description: path of the previous copy; empty if no reseed was needed.}
    admin.RevokeAnswer:
      type: object
      required: [revoked]
      properties:
        revoked: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.Revoked'}}
    admin.RevokeBody:
      type: object
      properties:
        certificate: {type: string, description: PEM.}
        commonName: {type: string}
        force: {type: boolean}
        reason: {type: string}
        serial: {type: string}
    admin.RevokeCredentialBody:
      type: object
      properties:
        certificates: {type: boolean, description: Certificates also revokes a page of the certificates that an ACME account has ordered.}
        from: {type: string}
        id: {type: string}
        reason: {type: string}
    admin.RevokeGrantBody:
      type: object
      properties:
        from: {type: string}
        reason: {type: string}
    admin.RotationBody:
      type: object
      properties:
        keepRoot: {type: boolean}
        rootKey: {type: string, description: 'RootKey is the root key in PEM, for KeepRoot on a member that lacks it. It is not stored.'}
        step: {type: string, description: 'stage, apply, finish or cancel.'}
    admin.Rule:
      type: object
      properties:
        access: {type: string, description: 'Access is read, list, write or deny, and write includes read. An etcd role can also have write-only.'}
        end: {type: string, description: 'End is set only for a range in an etcd role. As in etcd, "\x00" means no upper bound.'}
        name: {type: string}
        prefix: {type: boolean}
        space: {type: string, description: 'etcd, or a resource of Consul''s ACL rules, such as key or service.'}
    admin.SealFinding:
      type: object
      required: [path, kind, error]
      properties:
        error: {type: string}
        kind: {type: string}
        path: {type: string}
    admin.SealGeneration:
      type: object
      required: [number, files, bytes]
      properties:
        bytes: {type: integer, format: int64}
        files: {type: integer, format: int64}
        number: {type: integer, format: uint32, minimum: 0}
    admin.SealPending:
      type: object
      required: [slot, key, next]
      properties:
        key: {type: string}
        next: {type: string, description: Next states what the operator must do to complete the change.}
        slot: {type: integer, format: uint32, minimum: 0}
        source: {type: string, description: Source is the text to store in the configured source in place of the previous key. It is set only in the response to SealRotateKEK with To.}
    admin.SealProblem:
      type: object
      required: [reason, text, hint]
      properties:
        hint: {type: string}
        reason: {type: string}
        text: {type: string}
    admin.SealReencryption:
      type: object
      required: [files, bytes, doneBytes]
      properties:
        blocked: {type: string, description: why the latest pass failed; the member retries.}
        bytes: {type: integer, format: int64, description: their size.}
        doneBytes: {type: integer, format: int64, description: bytes that this process has re-encrypted in this rotation.}
        files: {type: integer, format: int64, description: files that still use a previous generation.}
    admin.SealRequest:
      type: object
      properties:
        bytesPerSecond: {type: integer, format: int64, description: 'BytesPerSecond limits the rate of re-encryption or verification. If it is 0, the default applies.'}
        keepSource: {type: boolean, description: 'KeepSource leaves the change to Key pending, even if the member could replace its source.'}
        key: {type: string, description: 'Key is the text of a new KEK that the operator will store in the configured source. If To and Key are empty, SealRotateKEK lets the member choose or generate the key.'}
        member: {type: string, description: Member is the name or hexadecimal ID of the member. The default is the member that receives the request.}
        op: {type: string, description: 'Known values: "status", "progress", "rotate-data", "rotate-kek", "add-slot", "remove-slot", "verify", "add-recovery".'}
        recoveryCodes: {type: array, description: RecoveryCodes are existing recovery codes of the keyring. A TPM slot requires one as proof. A code that an earlier release created must be given once before the KEK can be replaced., items: {type: string}}
        slot: {type: integer, format: uint32, minimum: 0, description: Slot is the ID of the slot to remove.}
        to: {type: string, description: 'To is the location of the new key encryption key (KEK), in the syntax of --seal-kek. Paths are absolute and refer to the member''s host.'}
    admin.SealSlot:
      type: object
      required: [id, key]
      properties:
        id: {type: integer, format: uint32, minimum: 0}
        inUse: {type: boolean, description: the configured source opened the slot in the latest test.}
        key: {type: string, description: type and fingerprint or address of the KEK.}
        pending: {type: boolean, description: the slot belongs to a new KEK; see SealPending.}
        recovery: {type: boolean, description: the slot belongs to a recovery code.}
        unavailable: {type: boolean, description: 'Unavailable means that the slot''s provider is in the configured source, but did not answer.'}
    admin.SealState:
      type: object
      required: [fingerprint, generation, key, protects, keySlots, generations]
      properties:
        fallback: {type: string, description: 'Fallback is the file that would open the keyring at the next start although the configured source does not, such as the previous content of a key file.'}
        fingerprint: {type: string, description: identifies the current data keys.}
        generation: {type: integer, format: uint32, minimum: 0, description: number of the current data keys.}
        generations: {type: array, nullable: true, description: 'all generations in the keyring, oldest first.', items: {$ref: '#/components/schemas/admin.SealGeneration'}}
        key: {type: string, description: the configured KEK source.}
        keySlots: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.SealSlot'}}
        member: {type: string, description: name of the member; empty if the directory was opened locally.}
        members: {type: array, description: values for SealRequest.Member that cover the whole cluster., items: {type: string}}
        notes: {type: array, description: Notes are sentences that state what the operation did and what to do next., items: {type: string}}
        pending: {$ref: '#/components/schemas/admin.SealPending'}
        problems: {type: array, items: {$ref: '#/components/schemas/admin.SealProblem'}}
        protects: {type: string, description: what encryption at rest protects with that source.}
        reencryption: {$ref: '#/components/schemas/admin.SealReencryption'}
        unchanged: {type: boolean, description: Unchanged is set in the response to a SealRotateKEK whose KEK was already in use.}
        verification: {$ref: '#/components/schemas/admin.SealVerification'}
        warnings: {type: array, description: about the settings of providers., items: {$ref: '#/components/schemas/admin.SealProblem'}}
    admin.SealVerification:
      type: object
      required: [started, running, bytes, findings]
      properties:
        bytes: {type: integer, format: int64, description: bytes read so far.}
        error: {type: string, description: set if the verification could not finish.}
        findings: {type: array, nullable: true, description: at most 100., items: {$ref: '#/components/schemas/admin.SealFinding'}}
        running: {type: boolean}
        started: {type: string, format: date-time}
    admin.Sealing:
      type: object
      required: [fingerprint, generation, key, slots, protects]
      properties:
        fingerprint: {type: string, description: fingerprint of the keyring's root key.}
        generation: {type: integer, format: uint32, minimum: 0}
        key: {type: string, description: location of the KEK that unlocked the keyring.}
        protects: {type: string}
        slots: {type: array, nullable: true, items: {type: string}}
        throwaway: {type: boolean, description: the data directory is deleted with its container or pod.}
    admin.SecretRotation:
      type: object
      required: [done]
      properties:
        away: {type: array, description: 'unresponsive members, which receive the new secret when they return.', items: {type: string}}
        by: {type: string}
        done: {type: boolean, description: no current state is encrypted with a previous secret.}
        since: {type: string, format: date-time, description: nil if the secret has never been rotated.}
    admin.SignAnswer:
      type: object
      required: [certificate, ca, subject, serial, notBefore, notAfter]
      properties:
        ca: {type: string, description: 'PEM certificate of the CA, for relying parties.'}
        certificate: {type: string, description: 'PEM chain, leaf first, without the root.'}
        notAfter: {type: string, format: date-time}
        notBefore: {type: string, format: date-time}
        notes: {type: array, items: {type: string}}
        renew: {$ref: '#/components/schemas/pki.Origin'}
        repeated: {type: boolean}
        serial: {type: string}
        subject: {type: string}
    admin.SignBody:
      type: object
      properties:
        csr: {type: string, description: PEM.}
        existing: {type: string, description: 'Existing is a PEM certificate. If it is set, nothing is issued, and the response contains that certificate if it is valid and matches the request.'}
        hosts: {type: array, description: defaults to the hosts in the CSR., items: {type: string}}
        life: {type: string, description: 'A duration, such as 12h or 90d.'}
        profile: {type: string}
        subject: {type: string, description: defaults to the subject in the CSR.}
    admin.SpaceHash:
      type: object
      required: [space, revision, compactRevision, hashRevision, hash]
      properties:
        compactRevision: {type: integer, format: int64}
        hash: {type: string}
        hashRevision: {type: integer, format: int64}
        revision: {type: integer, format: int64}
        space: {type: string}
    admin.StandbyStatus:
      type: object
      required: [standby, from, state, index, revision, problems]
      properties:
        advice: {type: array, description: Advice lists recommendations about the keys on the standby's host. Follower.Status omits it., items: {$ref: '#/components/schemas/admin.StatusNeed'}}
        cluster: {type: string, description: the followed cluster; empty until it has sent data.}
        copiedBytes: {type: integer, format: int64}
        covered: {type: string, format: date-time, description: the copy has all writes up to this time.}
        from: {type: array, nullable: true, items: {type: string}}
        hint: {type: string, description: remedy for Reason.}
        index: {type: integer, format: uint64, minimum: 0, description: index of the last applied entry.}
        problems: {type: array, nullable: true, description: Problems lists why the standby is not ready for a failover. Earlier releases omit the field., items: {type: string}}
        reason: {type: string, description: why the standby is waiting or has diverged.}
        revision: {type: integer, format: int64}
        standby: {type: string}
        state: {type: string}
        successor: {type: string, description: Successor is the address and ID of another cluster that has taken over from the followed cluster.}
    admin.Status:
      type: object
      required: [mode, name, version, cluster, member, term, revision, raftIndex, appliedIndex, featureLevel, learner, sizeBytes, sizeInUseBytes, quotaBytes, caSizeBytes, members, alarms, sealing, certificates, connections, weakenings, damagedFiles, refusedCommands, needs, advice, quorum, alarmDetails, cutOff]
      properties:
        adminSocket: {type: string, description: path on this member's host.}
        advice: {type: array, nullable: true, description: recommendations that are not urgent., items: {$ref: '#/components/schemas/admin.StatusNeed'}}
        alarmDetails: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.StatusAlarm'}}
        alarms: {type: array, nullable: true, items: {type: string}}
        appliedIndex: {type: integer, format: uint64, minimum: 0}
        audit: {type: array, description: this member's audit log export targets., items: {$ref: '#/components/schemas/admin.AuditExport'}}
        backups: {$ref: '#/components/schemas/backup.Status'}
        caSizeBytes: {type: integer, format: int64, description: 'logical size of the certificate records, which the quota does not count.'}
        certificates: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.StatusCertificate'}}
        cluster: {type: string}
        connections: {type: integer, format: int64}
        cutOff: {type: boolean, description: 'this member cannot reach any peer, so its status may be stale.'}
        damagedFiles: {type: integer, format: int64, description: corrupt files found by the scrub and not yet replaced.}
        datacenter: {type: string, description: only under `holdfast server`.}
        domain: {type: string, description: likewise.}
        drillOf: {type: string, description: 'the original cluster, after `restore --drill`.'}
        encryption: {$ref: '#/components/schemas/admin.StatusEncryption'}
        failover: {$ref: '#/components/schemas/admin.StatusFailover'}
        featureLevel: {type: integer, format: uint32, minimum: 0}
        generation: {type: string, description: 'Generation identifies the cluster and its current members, for cluster.force. Only a member with cluster.members reports it.'}
        joinSecret: {type: boolean, description: whether the cluster has ever had a join secret.}
        keptOut: {type: array, description: removed members that the join secret does not admit., items: {$ref: '#/components/schemas/pki.KeptOut'}}
        keyspaces: {type: array, description: nil in earlier releases., items: {$ref: '#/components/schemas/admin.StatusKeyspace'}}
        leader: {type: string}
        learner: {type: boolean}
        member: {type: string}
        members: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.StatusMember'}}
        mode: {type: string}
        name: {type: string}
        needs: {type: array, nullable: true, description: problems that an operator has to solve., items: {$ref: '#/components/schemas/admin.StatusNeed'}}
        quorum: {$ref: '#/components/schemas/admin.StatusQuorum'}
        quotaBytes: {type: integer, format: int64}
        raftIndex: {type: integer, format: uint64, minimum: 0}
        readOnly: {$ref: '#/components/schemas/admin.StatusReadOnly'}
        refusedCommands: {type: integer, format: uint64, minimum: 0, description: 'Refused is the number of commands that all members rejected because they trigger a bug in this release. RefusedEntry is the latest log entry with such a command, as INDEX:HASH.'}
        refusedEntry: {type: string}
        replacedMemberOf: {type: string, description: ReplacedMemberOf is the cluster that this host was a member of before `standby run --replace`.}
        restartBlocker: {$ref: '#/components/schemas/admin.StatusNeed'}
        revision: {type: integer, format: int64}
        sealing: {$ref: '#/components/schemas/admin.Sealing'}
        sizeBytes: {type: integer, format: int64}
        sizeInUseBytes: {type: integer, format: int64}
        standbys: {type: array, items: {$ref: '#/components/schemas/backup.Standby'}}
        term: {type: integer, format: uint64, minimum: 0}
        tookOverFrom: {type: array, description: 'cluster IDs, oldest first.', items: {type: string}}
        upgrade: {$ref: '#/components/schemas/admin.UpgradeInfo'}
        version: {type: string}
        waiting: {type: boolean, description: 'Waiting means that the host is listed in cluster.members, but is not a member yet. Needs has the reason, and the fields that describe a cluster are empty.'}
        weakenings: {type: array, nullable: true, items: {type: string}}
    admin.StatusAlarm:
      type: object
      required: [alarm, member, cause, remedy]
      properties:
        alarm: {type: string}
        cause: {type: string}
        member: {type: string}
        remedy: {type: string}
    admin.StatusCertificate:
      type: object
      required: [side, use, subject, notBefore, notAfter, renewsItself]
      properties:
        notAfter: {type: string, format: date-time}
        notBefore: {type: string, format: date-time}
        renewsItself: {type: boolean}
        side: {type: string}
        subject: {type: string}
        use: {type: string}
    admin.StatusDisk:
      type: object
      required: [freeBytes, reserveBytes]
      properties:
        freeBytes: {type: integer, format: int64}
        reserveBytes: {type: integer, format: int64, description: free space below which the member raises NOSPACE; negative if disabled.}
        totalBytes: {type: integer, format: int64, description: 0 if the member runs an earlier release.}
    admin.StatusEncryption:
      type: object
      required: [declared, inForce, members, same]
      properties:
        declared: {type: boolean, description: whether a configuration was ever declared.}
        failure: {type: string}
        file: {type: string, description: this member's configuration file.}
        inForce: {type: integer, format: int64, description: 'revision of the active configuration, or 0 if there is none.'}
        member: {type: string, description: the member that declared the active configuration.}
        members: {type: integer, format: int64, description: number of members that declare a configuration.}
        prefix: {type: string, description: key prefix to which the configuration applies.}
        same: {type: integer, format: int64, description: number of members that declare the active configuration.}
    admin.StatusFailover:
      type: object
      required: [fencing]
      properties:
        fencing: {type: boolean, description: 'Fencing means that the cluster still tries to make a previous cluster read-only, or cannot tell. It is false if that cluster has answered that the failover was abandoned.'}
        writable: {type: array, description: Writable has the IDs of the related clusters that a problem names as writable., items: {type: string}}
    admin.StatusKeyspace:
      type: object
      required: [name, sizeInUseBytes]
      properties:
        name: {type: string, description: 'etcd, consul-kv, catalog, ca or system.'}
        sizeInUseBytes: {type: integer, format: int64, description: 'logical size, including the history.'}
    admin.StatusMember:
      type: object
      required: [id, name, peerURLs, clientURLs, learner, leader, answers]
      properties:
        answers: {type: boolean, description: reachable from the reporting member.}
        appliedIndex: {type: integer, format: uint64, minimum: 0}
        behind: {type: boolean, description: 'running, but unable to serve current data, so it does not count toward canLose.'}
        clientURLs: {type: array, nullable: true, items: {type: string}}
        disk: {$ref: '#/components/schemas/admin.StatusDisk'}
        id: {type: string}
        lastHeard: {type: string, format: date-time, description: 'if unreachable, when any member last heard from it; nil if unknown.'}
        leader: {type: boolean}
        learner: {type: boolean}
        name: {type: string}
        nextCertificate: {$ref: '#/components/schemas/admin.StatusCertificate'}
        peerURLs: {type: array, nullable: true, items: {type: string}}
        repairs: {type: boolean, description: replacing its corrupt state with a copy from another member.}
        version: {type: string}
    admin.StatusNeed:
      type: object
      required: [what, remedy]
      properties:
        manual: {type: string, description: section of the manual with causes and alternatives.}
        reason: {type: string, description: stable identifier; earlier releases omit it for recommendations.}
        remedy: {type: string, description: alternatives are separate lines.}
        what: {type: string}
    admin.StatusQuorum:
      type: object
      required: [voters, answering, needed, canLose, text]
      properties:
        answering: {type: integer, format: int64, description: reachable voters.}
        canLose: {type: integer, format: int64, description: voter failures tolerated before writes stop; -1 without a quorum.}
        needed: {type: integer, format: int64}
        text: {type: string}
        voters: {type: integer, format: int64}
    admin.StatusReadOnly:
      type: object
      required: [since]
      properties:
        since: {type: string, format: date-time}
        successor: {type: string, description: 'address of the cluster that took over, if any.'}
    admin.Step:
      type: object
      required: [inForce, revision, keys, counts]
      properties:
        changed: {type: integer, format: int64}
        counts: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.Count'}}
        inForce: {type: integer, format: int64}
        keys: {type: integer, format: int64}
        next: {type: string, format: byte, description: empty after the last step.}
        revision: {type: integer, format: int64}
        written: {type: integer, format: int64}
    admin.StepRequest:
      type: object
      properties:
        from: {type: string, format: byte}
        revision: {type: integer, format: int64}
    admin.Stored:
      type: object
      required: [value, revision, version]
      properties:
        revision: {type: integer, format: int64}
        value: {type: string, format: byte, nullable: true}
        version: {type: integer, format: int64}
    admin.StoredRequest:
      type: object
      properties:
        key: {type: string, format: byte, nullable: true}
    admin.SwarmAnswer:
      type: object
      properties:
        more: {type: boolean, description: the client must repeat the step.}
    admin.SwarmBody:
      type: object
      properties:
        roots: {type: string, description: 'the swarm''s current CA in PEM, when migrating to this CA.'}
        shared: {type: boolean, description: migrate away even if other swarms use this CA.}
        way: {type: string, description: 'Known values: "in", "away", "stays", "gone".'}
    admin.SwarmRoot:
      type: object
      required: [root]
      properties:
        root: {type: string, description: PEM.}
    admin.TakeOver:
      type: object
      properties:
        code: {type: string, description: 'Code is the cluster''s backup recovery code, which decrypts the cluster''s root key. If Code is empty, the new cluster runs without the root key.'}
        lost: {type: boolean, description: Lost accepts the loss of any writes that the standby has not received.}
    admin.TakenOver:
      type: object
      required: [former, cluster, revision, complete, grantsKept, rootKey, checked]
      properties:
        advice: {type: array, description: 'about Consul agents, and the unencrypted admin keys on this host.', items: {$ref: '#/components/schemas/admin.StatusNeed'}}
        checked: {type: boolean, description: 'false only from standbys of earlier releases, which do not wait for the write.'}
        cluster: {type: string, description: the new cluster.}
        clusterCA: {type: string, description: says what has replaced an expired cluster CA.}
        complete: {type: boolean, description: 'no acknowledged write is missing, and the previous cluster is read-only.'}
        covered: {type: string, format: date-time, description: 'unless Complete, writes after this time may be lost.'}
        diverged: {type: boolean, description: the previous cluster has a different history.}
        former: {type: string, description: the cluster that was followed.}
        grantsKept: {type: boolean, description: request tokens and cfssl auth keys remain valid.}
        revision: {type: integer, format: int64}
        rootKey: {type: boolean}
        sealing: {$ref: '#/components/schemas/admin.Sealing'}
    admin.TokenAnswer:
      type: object
      required: [token, expires]
      properties:
        expires: {type: string, format: date-time}
        silent: {type: object, description: Silent maps the IDs of unresponsive members to their names. A host that joins with the token under one of these names replaces that member., additionalProperties: {type: string}}
        token: {type: string}
    admin.TokenRequest:
      type: object
      properties:
        ttl: {type: integer, format: int64, description: in seconds; 0 means one hour.}
    admin.TryRevokeBody:
      type: object
      properties:
        reason: {type: string}
        serial: {type: string}
    admin.UndoActions:
      type: object
      properties:
        deleteCreated: {type: boolean}
        revertChanged: {type: boolean}
    admin.UndoChange:
      type: object
      properties:
        delete: {type: boolean}
        flags: {type: string, pattern: '^-?[0-9]+$'}
        key: {type: string, format: byte, nullable: true}
        modified: {type: integer, format: int64, description: 0 if the key must not exist.}
        value: {type: string, format: byte}
    admin.UndoHeld:
      type: object
      required: [held]
      properties:
        held: {type: boolean, description: 'false if the hold has ended, or the caller may not write the prefix.'}
    admin.UndoHold:
      type: object
      properties:
        exact: {type: boolean, description: selects only the key that equals Prefix.}
        id: {type: string, description: chosen by the client; replaces the hold with this ID and scope.}
        keyspace: {type: string, description: 'etcd or consul-kv; the default is etcd, except on Consul servers.'}
        prefix: {type: string, format: byte}
        revision: {type: integer, format: int64, description: 0 ends the hold.}
        stopped: {type: boolean, description: 'Stopped means that a quota has stopped the undo halfway. The hold then lasts an hour, in which an admin can raise the quota and finish the undo.'}
    admin.UndoInterval:
      type: object
      required: [before, after]
      properties:
        after: {$ref: '#/components/schemas/admin.UndoMoment'}
        before: {$ref: '#/components/schemas/admin.UndoMoment'}
    admin.UndoKey:
      type: object
      required: [key, modified]
      properties:
        deleted: {type: integer, format: int64, description: 'the revision of the deletion, in a list of deleted keys.'}
        flags: {type: string, pattern: '^-?[0-9]+$', description: only in Consul KV.}
        key: {type: string, format: byte, nullable: true}
        leased: {type: boolean, description: the version has a lease or a session.}
        modified: {type: integer, format: int64, description: the revision of this version.}
        value: {type: string, format: byte}
    admin.UndoMoment:
      type: object
      required: [revision]
      properties:
        revision: {type: integer, format: int64}
        time: {type: string, format: date-time, description: omitted if it is unknown.}
    admin.UndoPage:
      type: object
      required: [keys, more]
      properties:
        after: {type: string, format: byte, description: 'After continues a list of deleted keys, whose pages can be empty although More is set.'}
        keys: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.UndoKey'}}
        more: {type: boolean}
        quotas: {type: array, description: Quotas lists the longer prefixes within the scope that have a quota. Only the first page has it., items: {type: string, format: byte}}
    admin.UndoPart:
      type: object
      properties:
        bytes: {type: integer, format: int64, description: 'the logical size: each value, twice each key, and 64 bytes for each key.'}
        delete: {type: boolean}
        key: {type: string, format: byte, nullable: true, description: any of the keys.}
        keys: {type: integer, format: int64}
    admin.UndoPoint:
      type: object
      required: [cluster, keyspace, revision, current]
      properties:
        between: {$ref: '#/components/schemas/admin.UndoInterval'}
        cluster: {type: string}
        current: {type: integer, format: int64, description: the latest revision.}
        keyspace: {type: string}
        other: {type: string, description: 'the cluster''s other keyspace, if it has two.'}
        revision: {type: integer, format: int64, description: 0 if the history cannot tell the state at the target.}
        time: {type: string, format: date-time, description: when the keyspace had Revision; never later than the target.}
    admin.UndoRead:
      type: object
      properties:
        after: {type: string, format: byte, description: the last key of the previous page.}
        deleted: {type: boolean, description: 'Deleted selects the keys that do not exist, each with its last version, as far as the history reaches. Revision must be 0.'}
        exact: {type: boolean, description: selects only the key that equals Prefix.}
        keyspace: {type: string, description: 'etcd or consul-kv; the default is etcd, except on Consul servers.'}
        prefix: {type: string, format: byte}
        revision: {type: integer, format: int64, description: 0 selects the latest revision.}
    admin.UndoResult:
      type: object
      required: [restored, reverted, deleted, conflicts, tooLarge]
      properties:
        conflicts: {type: integer, format: int64, description: keys that were skipped because of another write.}
        deleted: {type: integer, format: int64, description: keys that were deleted.}
        restored: {type: integer, format: int64, description: keys that did not exist.}
        reverted: {type: integer, format: int64, description: keys that were overwritten.}
        tooLarge: {type: integer, format: int64, description: keys that were skipped because they exceed a size limit.}
    admin.UndoTarget:
      type: object
      properties:
        actions: {$ref: '#/components/schemas/admin.UndoActions'}
        exact: {type: boolean, description: selects only the key that equals Prefix.}
        keyspace: {type: string, description: 'etcd or consul-kv; the default is etcd, except on Consul servers.'}
        prefix: {type: string, format: byte}
        revision: {type: integer, format: int64}
        time: {type: string, format: date-time}
    admin.UndoWrite:
      type: object
      properties:
        changes: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.UndoChange'}}
        exact: {type: boolean, description: selects only the key that equals Prefix.}
        keyspace: {type: string, description: 'etcd or consul-kv; the default is etcd, except on Consul servers.'}
        plan: {type: array, description: 'Plan describes all changes of the undo, also in other scopes. If they do not fit into every quota, the request fails and changes nothing. A request without changes only checks the plan.', items: {$ref: '#/components/schemas/admin.UndoPart'}}
        prefix: {type: string, format: byte}
        revision: {type: integer, format: int64, description: 'Revision is the oldest revision that the undo reads. The changes cause no compaction that discards it, and none at all if it is 0.'}
        since: {type: integer, format: int64, description: a key that was written or deleted after this revision is skipped.}
    admin.UpgradeInfo:
      type: object
      properties:
        level: {type: integer, format: uint32, minimum: 0, description: the new feature level.}
        names: {type: array, description: 'names of the members in Waiting, in the same order; empty for a member that has never started.', items: {type: string}}
        until: {type: string, format: date-time, description: members can be downgraded until this time.}
        waiting: {type: array, description: IDs of members that have not announced support for the level., items: {type: string}}
    admin.UpgradeStatus:
      type: object
      required: [featureLevel]
      properties:
        featureLevel: {type: integer, format: uint32, minimum: 0}
        upgrade: {$ref: '#/components/schemas/admin.UpgradeInfo'}
    admin.Usage:
      type: object
      required: [time, members, callers]
      properties:
        callers: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.CallerUsage'}}
        holders: {type: array, description: Holders answers UsageQuery.Holders. It omits the IDs whose holder is unknown., items: {$ref: '#/components/schemas/admin.Holder'}}
        members: {type: array, nullable: true, items: {$ref: '#/components/schemas/admin.UsageMember'}}
        time: {type: string, format: date-time}
    admin.UsageMember:
      type: object
      required: [id, name]
      properties:
        error: {type: string}
        id: {type: string}
        name: {type: string}
        since: {type: string, format: date-time}
    api.CAList:
      type: object
      required: [authorities]
      properties:
        authorities: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.Info'}}
    api.GossipStep:
      type: object
      properties:
        finish: {type: boolean, description: remove the previous keys instead.}
    api.LogSearch:
      type: object
      properties:
        certificate: {type: string, format: byte, nullable: true, description: DER.}
    audit.Event:
      type: object
      required: [seq, time, action, outcome]
      properties:
        action: {type: string, description: the requested action; values are stable across releases.}
        cert: {type: string, description: issuer/serial of the principal's certificate.}
        outcome: {type: string, description: '"asked", "done", or the reason for the denial.'}
        seq: {type: integer, format: uint64, minimum: 0, description: 'sequence number, assigned on write.'}
        subject: {type: string, description: 'the user, role, member, certificate or key that the event is about.'}
        time: {type: string, format: date-time}
        token: {type: string, description: accessor ID of the principal's ACL token; never the secret.}
        user: {type: string, description: the user that the principal acted as.}
        who: {type: string, description: the principal.}
    audit.Found:
      type: object
      required: [events]
      properties:
        events: {type: array, nullable: true, description: newest first., items: {$ref: '#/components/schemas/audit.Event'}}
        next: {type: integer, format: uint64, minimum: 0, description: 'Next is the Query.Before that continues the search, or 0 if no older event can match.'}
        reached: {type: string, format: date-time, description: Reached is the time of the event at which the search continues.}
    backup.Additions:
      type: object
      properties:
        destination: {$ref: '#/components/schemas/pki.Addition'}
        recipients: {type: object, additionalProperties: {$ref: '#/components/schemas/pki.Addition'}}
    backup.Blocker:
      type: object
      required: [file, reason]
      properties:
        before: {type: string, format: date-time, description: Before is set if only the times before it are blocked.}
        file: {type: string}
        reason: {type: string}
    backup.BucketReport:
      type: object
      required: [conditionalWrites, overwrite, versioning, abortUploads]
      properties:
        abortUploads: {type: string, description: 'AbortUploads is the outcome of listing multipart uploads and aborting one. Known values: "allowed", "refused", "unknown".'}
        conditionalWrites: {type: boolean, description: ConditionalWrites is true if the store refused to replace a file when If-None-Match was set.}
        lockedUntil: {type: string, format: date-time}
        objectLock: {type: string, description: 'ObjectLock is the retention mode of the file, or the bucket''s default mode if the file has no mode. ObjectLock is empty if no mode is set or the credentials lack permission to read the mode.'}
        overwrite: {type: string, description: 'Overwrite is the outcome of replacing a file without If-None-Match, as an attacker would. Known values: "allowed", "refused", "unknown".'}
        versioning: {type: boolean, description: Versioning is true if the store assigned a version ID to the file.}
    backup.Checked:
      type: object
      required: [problems, recovery]
      properties:
        cluster: {type: string}
        lost: {type: array, description: 'Lost lists the histories with writes that the cluster lacks, until an admin accepts that loss.', items: {$ref: '#/components/schemas/backup.HistorySummary'}}
        problems: {type: array, nullable: true, description: Problems is empty if the cluster's recent writes can be restored., items: {type: string}}
        progress: {$ref: '#/components/schemas/backup.Progress'}
        recovery: {$ref: '#/components/schemas/backup.RecoveryStatus'}
        schedule: {$ref: '#/components/schemas/backup.ScheduleView'}
        suspended: {$ref: '#/components/schemas/backup.Suspended'}
    backup.DestinationReport:
      type: object
      required: [delete]
      properties:
        delete: {type: string, description: 'Known values: "allowed", "refused", "unknown".'}
        s3: {$ref: '#/components/schemas/backup.BucketReport'}
        unchecked: {type: array, description: 'Unchecked names the voters that could not confirm that they share a directory, because they are stopped or run an earlier release.', items: {type: string}}
    backup.Gap:
      type: object
      required: [from, until, fromIndex, untilIndex]
      properties:
        from: {type: string, format: date-time}
        fromIndex: {type: integer, format: uint64, minimum: 0}
        until: {type: string, format: date-time}
        untilIndex: {type: integer, format: uint64, minimum: 0}
    backup.HistorySummary:
      type: object
      required: [cluster, history]
      properties:
        cluster: {type: string}
        history: {type: string}
        hosts: {type: array, items: {type: string}}
        until: {type: string, format: date-time, description: time of its last file; zero if not known yet.}
    backup.ListedCluster:
      type: object
      required: [id, histories]
      properties:
        histories: {type: array, nullable: true, description: oldest first., items: {$ref: '#/components/schemas/backup.ListedHistory'}}
        id: {type: string}
        later: {type: array, description: 'Later lists the clusters whose backups a restore of this cluster also needs, for their keys and revocations.', items: {type: string}}
        supersededBy: {type: string, description: the cluster that is in use instead.}
    backup.ListedFile:
      type: object
      required: [file, cluster, time, index, revision, bytes, sizeChecked]
      properties:
        bytes: {type: integer, format: int64}
        cluster: {type: string}
        code: {type: string}
        file: {type: string}
        index: {type: integer, format: uint64, minimum: 0}
        recipients: {type: array, items: {type: string}}
        revision: {type: integer, format: int64}
        sizeChecked: {type: boolean, description: SizeChecked is false if only a verification can tell whether the file is complete.}
        time: {type: string, format: date-time}
    backup.ListedHistory:
      type: object
      required: [id, files, bytes, ranges, gaps]
      properties:
        blockedBy: {$ref: '#/components/schemas/backup.Blocker'}
        bytes: {type: integer, format: int64}
        competing: {type: boolean, description: 'Competing means that copies or relatives of the cluster ran side by side, and no admin has chosen one.'}
        files: {type: integer, format: int64}
        gaps: {type: array, nullable: true, items: {$ref: '#/components/schemas/backup.Gap'}}
        hosts: {type: array, description: 'Hosts are the hosts that wrote the full backups and the last file, most recent first.', items: {type: string}}
        id: {type: string}
        ranges: {type: array, nullable: true, items: {$ref: '#/components/schemas/backup.Range'}}
    backup.Listing:
      type: object
      required: [destination, checked, clusters, manual, unusable]
      properties:
        checked: {type: string, format: date-time, description: when the destination was listed.}
        clusters: {type: array, nullable: true, description: oldest first., items: {$ref: '#/components/schemas/backup.ListedCluster'}}
        current: {type: string, description: 'ID of the cluster that served the request, if any.'}
        destination: {type: string}
        manual: {type: array, nullable: true, description: manual backups., items: {$ref: '#/components/schemas/backup.ListedFile'}}
        unopened: {type: string, format: date-time, description: Unopened is set if there were too many incremental backups to open them all. Those up to this time are known only by their names and sizes.}
        unusable: {type: array, nullable: true, items: {$ref: '#/components/schemas/backup.UnusableFile'}}
    backup.PendingCode:
      type: object
      properties:
        id: {type: string}
    backup.Progress:
      type: object
      required: [state, covered]
      properties:
        abandoned: {type: string, description: Abandoned is a history at the destination with writes that the cluster does not have.}
        archived: {type: string, format: date-time, description: Archived is the time of the newest file within the retention period that cannot be read because of its storage class.}
        base: {type: string, description: 'Base is the full backup that the chain starts with, and Index the newest entry in the chain.'}
        broken: {type: string, format: date-time, description: Broken is the time at which a break in the backup chain was detected. The field is reset when a new chain has been created.}
        checked: {type: string, format: date-time, description: Checked is when the whole chain was last verified to exist at the destination.}
        covered: {type: string, format: date-time, description: Covered is the time up to which all writes are in an unbroken chain of files.}
        failed: {type: string}
        foreign: {type: array, description: Foreign are the newest histories of other deployments at the destination., items: {$ref: '#/components/schemas/backup.HistorySummary'}}
        gap: {$ref: '#/components/schemas/backup.Gap'}
        index: {type: integer, format: uint64, minimum: 0}
        missing: {type: string, format: date-time, description: Missing is the time of a full backup that has disappeared from the destination.}
        opened: {type: string, format: date-time, description: Opened is when the leader began the latest round in which it has opened every file of the chain. It is omitted until the first round has ended. A file that has become unreadable since then may still count as covered.}
        rivals: {type: array, description: Rivals are the histories that a copy or a relative of the cluster writes beside its own., items: {$ref: '#/components/schemas/backup.Rival'}}
        since: {type: string, format: date-time, description: time of the first consecutive failure.}
        state: {type: string, format: date-time, description: time of the newest full backup.}
        undecided: {type: boolean, description: 'Undecided means that a related cluster, which may have stopped since, has run beside this cluster, and that no admin has chosen between them.'}
        unrecorded: {type: array, description: Unrecorded lists the histories with lost writes that the leader has found but not yet stored., items: {$ref: '#/components/schemas/backup.HistorySummary'}}
    backup.Range:
      type: object
      required: [from, until, fromIndex, untilIndex, fullBackups, incrementalBackups]
      properties:
        code: {type: string, description: the ID of the recovery code.}
        from: {type: string, format: date-time}
        fromIndex: {type: integer, format: uint64, minimum: 0}
        fullBackups: {type: array, nullable: true, items: {$ref: '#/components/schemas/backup.ListedFile'}}
        incrementalBackups: {type: integer, format: int64}
        recipients: {type: array, items: {type: string}}
        until: {type: string, format: date-time}
        untilIndex: {type: integer, format: uint64, minimum: 0}
    backup.RecoveryStatus:
      type: object
      properties:
        by: {type: string}
        code: {type: string, description: ID of the recovery code; empty if there is none.}
        created: {type: string, format: date-time}
        pending: {type: string, description: Pending is the ID of a recovery code that was printed but not confirmed. It is not active unless it equals Code.}
        rootKey: {type: string, description: RootKeyKept or RootKeyMissing; empty if the cluster has no root CA.}
        rootKeyCode: {type: string, description: RootKeyCode is the ID of the previous recovery code that still opens a missing root key.}
        signer: {type: string, description: empty until the first backup.}
    backup.Rival:
      type: object
      required: [running, cluster, history]
      properties:
        cluster: {type: string}
        history: {type: string}
        hosts: {type: array, items: {type: string}}
        running: {type: boolean, description: its writer has answered recently.}
        until: {type: string, format: date-time, description: time of its last file; zero if not known yet.}
    backup.S3Summary:
      type: object
      properties:
        ca: {type: string}
        endpoint: {type: string}
        key: {type: string, description: last characters of the access key ID.}
        region: {type: string}
    backup.ScheduleChange:
      type: object
      properties:
        credentials: {type: object, description: Credentials are the S3 settings in the caller's environment., additionalProperties: {type: string}}
        dryRun: {type: boolean, description: 'DryRun tests the schedule and its destination, and stores nothing.'}
        every: {type: integer, format: int64}
        keep: {type: integer, format: int64}
        keepExisting: {type: boolean, description: 'KeepExisting refuses a retention period that would delete the backups of an earlier schedule at a new destination, even if Keep is set. It also refuses to shorten the current period.'}
        log: {type: integer, format: int64}
        memberCredentials: {type: boolean, description: 'MemberCredentials deletes the stored access key, so that each member uses its own.'}
        recipients: {type: array, description: Recipients replaces the stored list unless it is nil., items: {type: string}}
        shortenFrom: {type: integer, format: int64, description: ShortenFrom is the retention period that may be shortened despite KeepExisting.}
        supersede: {type: boolean, description: 'Supersede starts a new history that ends the competition with all current rivals, and accepts Status.Lost.'}
        to: {type: string}
    backup.ScheduleRequest:
      type: object
      properties:
        credentials: {type: object, description: 'Credentials holds environment variables. The variables are stored with the schedule if the cluster can store secrets. Otherwise, the variables must be set in the environment of each member. A temporary key is rejected.', additionalProperties: {type: string}}
        every: {type: integer, format: int64}
        keep: {type: integer, format: int64}
        log: {type: integer, format: int64}
        recipients: {type: array, items: {type: string}}
        to: {type: string}
    backup.ScheduleResult:
      type: object
      required: [recovery]
      properties:
        accepted: {type: array, description: Accepted lists the histories whose loss the change has accepted., items: {$ref: '#/components/schemas/backup.HistorySummary'}}
        cluster: {type: string}
        destination: {$ref: '#/components/schemas/backup.DestinationReport'}
        lost: {type: array, description: 'Lost lists the histories with writes that the cluster lacks, until an admin accepts that loss.', items: {$ref: '#/components/schemas/backup.HistorySummary'}}
        newKeys: {type: boolean, description: 'the access key, its secret or its token changed.'}
        previous: {$ref: '#/components/schemas/backup.ScheduleView'}
        previousS3: {$ref: '#/components/schemas/backup.S3Summary'}
        progress: {$ref: '#/components/schemas/backup.Progress'}
        recovery: {$ref: '#/components/schemas/backup.RecoveryStatus'}
        s3: {$ref: '#/components/schemas/backup.S3Summary'}
        schedule: {$ref: '#/components/schemas/backup.ScheduleView'}
        superseding: {type: boolean, description: see ScheduleChange.Supersede; false if nothing competes.}
        suspended: {$ref: '#/components/schemas/backup.Suspended'}
    backup.ScheduleView:
      type: object
      required: [to, every, log, keep, by, created]
      properties:
        added: {$ref: '#/components/schemas/backup.Additions'}
        by: {type: string}
        created: {type: string, format: date-time}
        every: {type: integer, format: int64}
        keep: {type: integer, format: int64}
        log: {type: integer, format: int64}
        recipients: {type: array, items: {type: string}}
        resolved: {type: string, description: see Schedule.}
        to: {type: string}
    backup.SealedRootKey:
      type: object
      required: [recovery, key]
      properties:
        key: {type: string, format: byte, nullable: true, description: the row backup/root-key.}
        recovery: {type: string, format: byte, nullable: true, description: the row backup/recovery.}
    backup.Standby:
      type: object
      required: [name, since, seen, by]
      properties:
        by: {type: string, description: certificate or user that it authenticates as.}
        certificate: {type: string, description: ISSUER/SERIAL.}
        name: {type: string}
        public: {type: array, description: see FollowRequest., items: {type: string}}
        seen: {type: string, format: date-time, description: 'when it was last seen, updated every minute.'}
        since: {type: string, format: date-time, description: when it first connected.}
    backup.Status:
      type: object
      required: [recovery]
      properties:
        cluster: {type: string}
        lost: {type: array, description: 'Lost lists the histories with writes that the cluster lacks, until an admin accepts that loss.', items: {$ref: '#/components/schemas/backup.HistorySummary'}}
        progress: {$ref: '#/components/schemas/backup.Progress'}
        recovery: {$ref: '#/components/schemas/backup.RecoveryStatus'}
        schedule: {$ref: '#/components/schemas/backup.ScheduleView'}
        suspended: {$ref: '#/components/schemas/backup.Suspended'}
    backup.Suspended:
      type: object
      required: [schedule, since]
      properties:
        schedule: {$ref: '#/components/schemas/backup.ScheduleView'}
        since: {type: string, format: date-time, description: the time of the restore.}
    backup.UnusableFile:
      type: object
      required: [file, reason]
      properties:
        file: {type: string}
        reason: {type: string}
    certs.Constraints:
      type: object
      properties:
        excluded: {type: array, items: {type: string}}
        permitted: {type: array, items: {type: string}}
    certs.Limits:
      type: object
      properties:
        host-source: {type: string, description: 'HostSource is "list" if Hosts is complete, and "names" if SANs that match Names are also allowed. The cluster sets it. It is empty if an earlier release has stored the limits. Known values: "list", "names".'}
        hosts: {type: array, nullable: true, description: patterns as in Policy.SANs., items: {type: string}}
        max-life: {type: string, description: 'A duration, such as 12h or 90d.'}
        named: {type: boolean, description: Named is true if an admin chose Names. Otherwise Names contains only the requester's name.}
        names: {type: array, nullable: true, description: 'common name patterns, where * matches any text; the certificate''s SANs that match Hosts are also allowed.', items: {type: string}}
        profiles: {type: array, nullable: true, items: {type: string}}
        subject: {type: string, description: 'fixed subject fields, such as /O=Example/OU=ci; serialNumber is a pattern as in Names.'}
    certs.OwnProfile:
      type: object
      properties:
        extended-usages: {type: array, nullable: true, description: OpenSSL names or OIDs., items: {type: string}}
        key-usages: {type: array, description: 'OpenSSL names; if empty, derived as for built-in profiles.', items: {type: string}}
        life: {type: string, description: '0 means the policy''s value. A duration, such as 12h or 90d.'}
        max-life: {type: string, description: '0 means the policy''s value. A duration, such as 12h or 90d.'}
    certs.Policy:
      type: object
      properties:
        keys: {type: array, nullable: true, description: 'rsa, p256, p384, p521, ed25519.', items: {type: string}}
        life: {type: string, description: 'default lifetime. A duration, such as 12h or 90d.'}
        max-life: {type: string, description: 'A duration, such as 12h or 90d.'}
        min-hash: {type: string, description: 'weakest hash allowed in CSRs and certificates: sha256, sha384 or sha512.'}
        min-rsa-bits: {type: integer, format: int64, description: at least 2048.}
        own-profiles: {type: object, description: 'OwnProfiles defines custom profiles, keyed by name.', additionalProperties: {$ref: '#/components/schemas/certs.OwnProfile'}}
        profiles: {type: array, nullable: true, description: 'enabled built-in profiles, plus all of OwnProfiles.', items: {type: string}}
        renew-grace: {type: string, description: 'RenewGrace is how long after expiry a certificate can still be renewed by its holder. Nil means DefaultRenewGrace, and 0 allows renewal only before expiry. A duration, such as 12h or 90d.'}
        sans: {type: array, nullable: true, description: 'patterns: dns:, ip:, email:, uri:.', items: {type: string}}
        subject: {type: object, nullable: true, description: keyed by OpenSSL's long field names; unlisted fields are omitted from certificates., additionalProperties: {type: string, description: 'Known values: "match", "supplied", "optional".'}}
        wildcards: {type: boolean, description: also allow *.NAME.}
    idtoken.Issuer:
      type: object
      properties:
        audience: {type: string, description: must appear in the aud claim.}
        ca: {type: string, description: PEM bundle that verifies the issuer's server; empty means the system roots.}
        claims: {type: object, nullable: true, description: 'Claims maps claim names, in the syntax of Claims.Text, to patterns in which * matches any text. All patterns must match.', additionalProperties: {type: string}}
        issuer: {type: string, description: the iss claim.}
        jwks: {type: string, description: 'JSON Web Key Set; if empty, the keys are fetched from the issuer.'}
    pki.ACMEAnswer:
      type: object
      required: ["on"]
      properties:
        directories: {type: array, description: 'directory URLs, one per member.', items: {type: string}}
        external: {type: boolean, description: require external account binding.}
        networks: {type: array, description: networks that validation may connect to; empty allows all that are not blocked., items: {type: string, description: 'A network, such as 10.0.0.0/8.'}}
        "on": {type: boolean}
        profiles: {type: array, description: 'selectable profiles, default first; empty means "server".', items: {type: string}}
        resolver: {type: string, description: 'IP:PORT of a DNS server; empty uses the member''s resolver.'}
        roots: {type: string, description: PEM roots that clients must trust to reach the directories.}
    pki.ACMEKey:
      type: object
      required: [id, key]
      properties:
        id: {type: string, description: 'certbot: --eab-kid.'}
        key: {type: string, description: 'certbot: --eab-hmac-key.'}
    pki.Addition:
      type: object
      properties:
        by: {type: string}
        created: {type: string, format: date-time}
        parent: {type: string, description: ISSUER/SERIAL of the certificate of By.}
    pki.Agent:
      type: object
      required: [name, address, seen, enrolled]
      properties:
        address: {type: string}
        behind: {type: boolean, description: the next step of the cluster CA's rotation cuts it off.}
        enrolled: {type: boolean, description: it follows rotations and failovers.}
        lost: {type: boolean, description: 'it has not left, and no reachable member hears from it.'}
        name: {type: string}
        seen: {type: string, format: date-time, description: up to an hour old while the agent has contact.}
    pki.CRLInfo:
      type: object
      required: [number, thisUpdate, nextUpdate, revoked]
      properties:
        base: {type: integer, format: int64, description: 'delta CRL only: number of the oldest full CRL that it applies to.'}
        nextUpdate: {type: string, format: date-time}
        number: {type: integer, format: int64}
        revoked: {type: integer, format: int64}
        thisUpdate: {type: string, format: date-time}
    pki.CertificateDetails:
      type: object
      required: [obtained, serial, status, subject, profile, notBefore, notAfter, by]
      properties:
        authority: {type: string, description: set in listings that cover several CAs.}
        by: {type: string}
        commonName: {type: string}
        connections: {type: array, description: set in listings of certificates in use., items: {$ref: '#/components/schemas/pki.Connections'}}
        earlier: {type: integer, format: int64}
        grant: {type: string, description: ID of the grant under which the certificate was issued.}
        indexing: {$ref: '#/components/schemas/pki.Indexing'}
        lastUsed: {type: string, format: date-time}
        later: {type: integer, format: int64}
        line: {type: array, description: 'Line is the part of the renewal chain around the certificate, oldest first. Earlier and Later count the omitted certificates.', items: {$ref: '#/components/schemas/pki.ListedCertificate'}}
        member: {type: string, description: the member that holds the certificate or on whose host the certificate is stored.}
        names: {type: array, items: {type: string}}
        notAfter: {type: string, format: date-time}
        notBefore: {type: string, format: date-time}
        obtained: {type: string, description: 'as in Credential, or import.'}
        pem: {type: string}
        profile: {type: string}
        reason: {type: string}
        renewable: {type: boolean, description: its holder can still renew it with its key.}
        renewal: {type: string, description: 'empty if revoked, or if the index was not used. Known values: "unrenewed", "renewed", "replaced", "automatic".'}
        replacedBy: {$ref: '#/components/schemas/pki.ListedCertificate'}
        retired: {type: boolean, description: a finished rotation has retired its issuer.}
        revokedAt: {type: string, format: date-time}
        revokedBy: {type: string}
        serial: {type: string}
        status: {type: string, description: 'valid, expired or revoked.'}
        subject: {type: string}
    pki.CertificateName:
      type: object
      properties:
        authority: {type: string}
        serial: {type: string}
    pki.CertificatePage:
      type: object
      required: [certificates]
      properties:
        certificates: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.ListedCertificate'}}
        counts: {type: object, description: 'Counts covers the selected CA, regardless of the other fields of the query.', additionalProperties: {$ref: '#/components/schemas/pki.WindowCount'}}
        indexing: {$ref: '#/components/schemas/pki.Indexing'}
        next: {type: string}
    pki.CheckIn:
      type: object
      properties:
        certificate: {type: string, format: byte, nullable: true, description: DER.}
        nonce: {type: string, format: byte, nullable: true}
        proof: {type: string, format: byte, nullable: true}
        trusted: {type: string, format: byte, nullable: true, description: Trust.Digest of the trust anchors that the host has stored.}
    pki.Connections:
      type: object
      required: [member, port, from, count]
      properties:
        count: {type: integer, format: int64}
        from: {type: string}
        member: {type: string}
        port: {type: string, description: 'client, peer, metrics, discovery or signing.'}
    pki.Credential:
      type: object
      required: [id, kind]
      properties:
        authority: {type: string}
        by: {type: string}
        created: {type: string, format: date-time}
        expires: {type: string, format: date-time}
        id: {type: string, description: the argument of `holdfast credential revoke`.}
        kind: {type: string}
        lastUsed: {type: string, format: date-time}
        member: {type: string, description: the member whose host holds the credential.}
        obtained: {type: string, description: 'how a certificate was obtained: admin, host, grant, oidc, acme or swarm.'}
        parent: {type: string, description: ISSUER/SERIAL of the creator's certificate.}
        removal: {type: string, description: 'how to remove an export target, as an instruction; empty for other kinds.'}
        renewable: {type: boolean}
        renewalsOnly: {type: boolean, description: 'RenewalsOnly marks a grant that accepts no more requests, but whose certificates can be renewed.'}
        serial: {type: string, description: serial number of a standby's admin certificate.}
        shared: {type: boolean, description: whether every member can read the credential's secret.}
        subject: {type: string}
    pki.CredentialPage:
      type: object
      required: [credentials]
      properties:
        credentials: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.Credential'}}
        next: {type: string}
        unlistedMembers: {type: array, description: Unlisted names the members that did not report their export targets. It is set on the last page., items: {type: string}}
    pki.DeltaSettings:
      type: object
      properties:
        default: {type: boolean, description: Default discards the stored URLs and derives new URLs from the CA's CRL URLs.}
        "on": {type: boolean}
        pkiURLs: {type: array, description: 'http://HOST:PORT of the members'' PKI ports; default: the stored URLs, or else the CA''s CRL URLs.', items: {type: string}}
    pki.DisableKeyRequest:
      type: object
      properties:
        force: {type: boolean, description: disable the key even if stored objects use it.}
        key: {type: string}
    pki.Discovery:
      type: object
      required: [issuers, servers, gossip]
      properties:
        datacenter: {type: string, description: 'Earlier releases send no names, and their clusters have the default names.'}
        domain: {type: string}
        gossip: {type: array, nullable: true, description: 'IP:PORT of the servers that take part in gossip.', items: {type: string}}
        issuers: {type: string, description: 'the member issuers that the cluster trusts, in PEM.'}
        servers: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.DiscoveryServer'}}
    pki.DiscoveryServer:
      type: object
      required: [id, rpc]
      properties:
        id: {type: string, pattern: '^-?[0-9]+$'}
        rpc: {type: string, description: 'HOST:PORT.'}
    pki.EnableKeyRequest:
      type: object
      properties:
        key: {type: string}
    pki.EnrolRequest:
      type: object
      properties:
        csr: {type: string, format: byte, nullable: true}
        name: {type: string}
    pki.EnrolResponse:
      type: object
      required: [chain, root, endpoints]
      properties:
        chain: {type: array, nullable: true, description: 'DER, leaf first.', items: {type: string, format: byte}}
        endpoints: {type: array, nullable: true, items: {type: string}}
        others: {type: array, description: 'DER: additional roots to trust during a rotation.', items: {type: string, format: byte}}
        renew: {$ref: '#/components/schemas/pki.Origin'}
        root: {type: string, format: byte, nullable: true, description: 'DER: the CA to trust.'}
    pki.Grant:
      type: object
      required: [id, authority, to, limits, created, by, expires]
      properties:
        authority: {type: string}
        by: {type: string}
        cfssl: {type: boolean}
        client: {type: boolean}
        created: {type: string, format: date-time}
        expires: {type: string, format: date-time}
        id: {type: string}
        invalidated: {type: boolean, description: Invalidated is set in lists if a restore or a failover has deleted the token or the cfssl key.}
        limits: {$ref: '#/components/schemas/certs.Limits'}
        name: {type: string, description: set for a declared grant; see GrantID.}
        oidc: {$ref: '#/components/schemas/idtoken.Issuer'}
        parent: {type: string, description: ISSUER/SERIAL of the creator's certificate.}
        revoked: {type: string, format: date-time}
        to: {type: string}
        used: {type: integer, format: int64, description: counted only if Uses is not 0.}
        uses: {type: integer, format: int64, description: 0 means unlimited.}
    pki.GrantAnswer:
      type: object
      required: [id, authority, to, limits, created, by, expires]
      properties:
        authKey: {type: string, description: 'secret cfssl auth key, in hexadecimal.'}
        authority: {type: string}
        by: {type: string}
        cfssl: {type: boolean}
        client: {type: boolean}
        created: {type: string, format: date-time}
        expires: {type: string, format: date-time}
        id: {type: string}
        invalidated: {type: boolean, description: Invalidated is set in lists if a restore or a failover has deleted the token or the cfssl key.}
        limits: {$ref: '#/components/schemas/certs.Limits'}
        name: {type: string, description: set for a declared grant; see GrantID.}
        oidc: {$ref: '#/components/schemas/idtoken.Issuer'}
        origin: {$ref: '#/components/schemas/pki.Origin'}
        parent: {type: string, description: ISSUER/SERIAL of the creator's certificate.}
        remotes: {type: array, description: addresses at which cfssl can use the key., items: {type: string}}
        revoked: {type: string, format: date-time}
        to: {type: string}
        token: {type: string}
        used: {type: integer, format: int64, description: counted only if Uses is not 0.}
        uses: {type: integer, format: int64, description: 0 means unlimited.}
    pki.GrantPage:
      type: object
      required: [grants]
      properties:
        grants: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.Grant'}}
        next: {type: string}
    pki.Host:
      type: object
      required: [authority, subject, serial, address, seen]
      properties:
        address: {type: string}
        authority: {type: string}
        lacks: {type: string}
        seen: {type: string, format: date-time}
        serial: {type: string}
        subject: {type: string}
    pki.Import:
      type: object
      required: [id, since, by, records, done, certificates, revocations, existed, finished]
      properties:
        by: {type: string}
        certificates: {type: integer, format: int64, description: number of certificates that were new to the cluster.}
        done: {type: integer, format: int64, description: number of records received.}
        existed: {type: boolean, description: the CA already existed and kept its settings.}
        finished: {type: boolean}
        id: {type: string}
        records: {type: integer, format: int64, description: number of records announced.}
        revocations: {type: integer, format: int64, description: number of revocations that were new to the cluster.}
        since: {type: string, format: date-time}
    pki.Indexing:
      type: object
      required: [done, total]
      properties:
        done: {type: integer, format: int64}
        total: {type: integer, format: int64}
    pki.Info:
      type: object
      required: [name, mode, created, issues, policy, crlLife]
      properties:
        above: {type: string, description: 'name of the parent CA in this cluster, if it has a CRL.'}
        ca: {type: string, description: PEM trust anchors for relying parties.}
        chain: {type: string, description: 'PEM, CA certificate first.'}
        copiesExpire: {type: string, format: date-time, description: expiry of an earlier ca.pem that may still be in use.}
        created: {type: string, format: date-time}
        crl: {$ref: '#/components/schemas/pki.CRLInfo'}
        crlLife: {type: string, description: 'A duration, such as 12h or 90d.'}
        crlURLs: {type: array, items: {type: string}}
        csr: {type: string, description: PEM; external CA only.}
        delta: {$ref: '#/components/schemas/pki.CRLInfo'}
        deltaURLs: {type: array, description: delta CRL URLs listed in the full CRL., items: {type: string}}
        ended: {type: string, format: date-time, description: when the CA was disabled; a disabled CA signs only CRLs.}
        former: {type: string, description: 'name of the previous generation, while its certificates are accepted.'}
        generation: {type: integer, format: int64, description: 'number of previous generations (NAME.0 and so on), whose certificates remain renewable.'}
        importing: {$ref: '#/components/schemas/pki.Import'}
        issuer: {type: string}
        issuerURLs: {type: array, items: {type: string}}
        issues: {type: boolean, description: the CA issues certificates on request.}
        mode: {type: string, description: 'Known values: "root", "role", "internal", "self-signed", "external".'}
        name: {type: string}
        names: {$ref: '#/components/schemas/certs.Constraints'}
        notAfter: {type: string, format: date-time}
        notBefore: {type: string, format: date-time}
        ocspURLs: {type: array, items: {type: string}}
        policy: {$ref: '#/components/schemas/certs.Policy'}
        public: {type: string, description: 'cluster root only: PEM trust anchors for clients of the public port.'}
        renew: {$ref: '#/components/schemas/pki.Origin'}
        revision: {type: integer, format: int64, description: changes whenever the CA is modified; 0 for a built-in CA.}
        serial: {type: string}
        subject: {type: string}
        waiting: {type: boolean, description: the CA has no certificate yet.}
    pki.IssuedInfo:
      type: object
      required: [serial, status, subject, profile, notBefore, notAfter, by]
      properties:
        authority: {type: string, description: set in listings that cover several CAs.}
        by: {type: string}
        connections: {type: array, description: set in listings of certificates in use., items: {$ref: '#/components/schemas/pki.Connections'}}
        grant: {type: string, description: ID of the grant under which the certificate was issued.}
        member: {type: string, description: the member that holds the certificate or on whose host the certificate is stored.}
        names: {type: array, items: {type: string}}
        notAfter: {type: string, format: date-time}
        notBefore: {type: string, format: date-time}
        pem: {type: string}
        profile: {type: string}
        reason: {type: string}
        revokedAt: {type: string, format: date-time}
        revokedBy: {type: string}
        serial: {type: string}
        status: {type: string, description: 'valid, expired or revoked.'}
        subject: {type: string}
    pki.IssuedPage:
      type: object
      required: [certificates]
      properties:
        certificates: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.IssuedInfo'}}
        next: {type: string}
    pki.JoinMember:
      type: object
      required: [id, name, peerURLs, clientURLs, learner]
      properties:
        clientURLs: {type: array, nullable: true, items: {type: string}}
        id: {type: string, pattern: '^-?[0-9]+$'}
        learner: {type: boolean}
        name: {type: string}
        peerURLs: {type: array, nullable: true, items: {type: string}}
    pki.JoinRequest:
      type: object
      properties:
        datacenter: {type: string, description: The member is refused if it specifies a name that the cluster does not have.}
        domain: {type: string}
        hosts: {type: array, nullable: true, description: names and addresses for its certificate., items: {type: string}}
        name: {type: string}
        peerCSR: {type: string, format: byte, nullable: true, description: DER.}
        peerURLs: {type: array, nullable: true, items: {type: string}}
        serveCSR: {type: string, format: byte, nullable: true}
        token: {type: string}
    pki.JoinResponse:
      type: object
      required: [cluster, member, members, root, issuers, peer, serve, secret, level]
      properties:
        cluster: {type: string, pattern: '^-?[0-9]+$'}
        issuers: {type: object, nullable: true, description: DER by role., additionalProperties: {type: string, format: byte}}
        level: {type: integer, format: uint32, minimum: 0}
        member: {type: string, pattern: '^-?[0-9]+$'}
        members: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.JoinMember'}}
        peer: {type: array, nullable: true, description: 'DER chain, leaf first.', items: {type: string, format: byte}}
        retired: {type: array, description: DER; rotated roots and their issuers., items: {type: string, format: byte}}
        root: {type: string, format: byte, nullable: true, description: DER.}
        secret: {type: string, format: byte, nullable: true, description: the cluster secret.}
        serve: {type: array, nullable: true, items: {type: string, format: byte}}
    pki.JoinSecretRotation:
      type: object
      required: [id, revoked, changed]
      properties:
        changed: {type: boolean, description: false if an earlier request had completed the rotation.}
        id: {type: string}
        revoked: {type: array, nullable: true, description: IDs of the previous secrets., items: {type: string}}
    pki.KeptOut:
      type: object
      required: [name, member, peerURLs, at, by]
      properties:
        at: {type: string, format: date-time}
        by: {type: string}
        member: {type: string}
        name: {type: string}
        peerURLs: {type: array, nullable: true, items: {type: string}}
    pki.KeyChange:
      type: object
      required: [changed, recentRotation, keyID, number, state, objects]
      properties:
        changed: {type: boolean, description: false if the key was already disabled.}
        created: {type: string, format: date-time, description: unknown if the key was rotated below feature level 8.}
        disabled: {$ref: '#/components/schemas/pki.KeyDisabled'}
        keyID: {type: string}
        number: {type: integer, format: int64}
        objects: {type: integer, format: int64, description: Kubernetes objects in this cluster that the key protects.}
        recentRotation: {type: boolean, description: see KeyList.}
        state: {type: string, description: 'Known values: "current", "enabled", "disabled".'}
    pki.KeyDisabled:
      type: object
      required: [since, by]
      properties:
        by: {type: string}
        since: {type: string, format: date-time}
    pki.KeyEnabling:
      type: object
      required: [keyID, number, changed]
      properties:
        changed: {type: boolean, description: false if the key was not disabled.}
        keyID: {type: string}
        number: {type: integer, format: int64}
    pki.KeyInfo:
      type: object
      required: [keyID, number, state, objects]
      properties:
        created: {type: string, format: date-time, description: unknown if the key was rotated below feature level 8.}
        disabled: {$ref: '#/components/schemas/pki.KeyDisabled'}
        keyID: {type: string}
        number: {type: integer, format: int64}
        objects: {type: integer, format: int64, description: Kubernetes objects in this cluster that the key protects.}
        state: {type: string, description: 'Known values: "current", "enabled", "disabled".'}
    pki.KeyList:
      type: object
      required: [keys, recentRotation]
      properties:
        keys: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.KeyInfo'}}
        recentRotation: {type: boolean, description: RecentRotation is set while API servers may not have detected the current key yet.}
    pki.KeyStatus:
      type: object
      required: [keyID, number, created]
      properties:
        created: {type: string, format: date-time}
        keyID: {type: string}
        number: {type: integer, format: int64}
    pki.ListedCertificate:
      type: object
      required: [obtained, serial, status, subject, profile, notBefore, notAfter, by]
      properties:
        authority: {type: string, description: set in listings that cover several CAs.}
        by: {type: string}
        commonName: {type: string}
        connections: {type: array, description: set in listings of certificates in use., items: {$ref: '#/components/schemas/pki.Connections'}}
        grant: {type: string, description: ID of the grant under which the certificate was issued.}
        member: {type: string, description: the member that holds the certificate or on whose host the certificate is stored.}
        names: {type: array, items: {type: string}}
        notAfter: {type: string, format: date-time}
        notBefore: {type: string, format: date-time}
        obtained: {type: string, description: 'as in Credential, or import.'}
        pem: {type: string}
        profile: {type: string}
        reason: {type: string}
        renewal: {type: string, description: 'empty if revoked, or if the index was not used. Known values: "unrenewed", "renewed", "replaced", "automatic".'}
        retired: {type: boolean, description: a finished rotation has retired its issuer.}
        revokedAt: {type: string, format: date-time}
        revokedBy: {type: string}
        serial: {type: string}
        status: {type: string, description: 'valid, expired or revoked.'}
        subject: {type: string}
    pki.LogEntries:
      type: object
      required: [entries]
      properties:
        entries: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.LogEntry'}}
    pki.LogEntry:
      type: object
      required: [index, leaf, proof]
      properties:
        index: {type: integer, format: int64}
        leaf: {type: string, format: byte, nullable: true, description: 'DER certificate, or a placeholder (see Record).'}
        proof: {type: array, nullable: true, items: {type: string, format: byte}}
    pki.LogHead:
      type: object
      required: [checkpoint]
      properties:
        checkpoint: {type: string}
        consistency: {type: array, items: {type: string, format: byte}}
    pki.NewJoinSecret:
      type: object
      properties:
        id: {type: string, description: the public ID; the secret is never sent.}
    pki.Origin:
      type: object
      required: [authority, members, roots]
      properties:
        authority: {type: string}
        cluster: {type: string, description: the ID of the members' cluster.}
        datacenter: {type: string, description: '`holdfast consul enroll` records the cluster''s names for the first start of the agent.'}
        domain: {type: string}
        former: {type: array, description: 'the value of Members before the last failover, which an admin can undo.', items: {type: string}}
        members: {type: array, nullable: true, description: 'HOST:PORT of public ports.', items: {type: string}}
        roots: {type: array, nullable: true, description: hexadecimal SHA-256 digests of the roots of the members' certificates., items: {type: string}}
        standbys: {type: array, description: 'HOST:PORT of public ports that open on failover.', items: {type: string}}
    pki.PolicyTrial:
      type: object
      required: [checked, refused]
      properties:
        checked: {type: integer, format: int64}
        next: {type: string, description: start of the next page; empty on the last page.}
        refused: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.Refusal'}}
    pki.Portable:
      type: object
      properties:
        anchor: {type: string, format: byte, description: DER; see certs.NewAnchor.}
        chain: {type: string, description: 'PEM, CA certificate first.'}
        crlLife: {type: string, description: 'A duration, such as 12h or 90d.'}
        crlURLs: {type: array, items: {type: string}}
        ended: {type: string, format: date-time}
        issuerURLs: {type: array, items: {type: string}}
        key: {type: string, description: 'PKCS #8, PEM.'}
        listDate: {type: string, format: date-time, description: the next CRL must have a later date.}
        listNumber: {type: integer, format: int64, description: the next CRL must have a higher number.}
        ocspURLs: {type: array, items: {type: string}}
        policy: {$ref: '#/components/schemas/certs.Policy'}
    pki.PortableRecord:
      type: object
      properties:
        by: {type: string}
        commonName: {type: string, description: used only if DER is empty.}
        compromisedKey: {type: string, description: hexadecimal SHA-256 digest of the SubjectPublicKeyInfo.}
        der: {type: string, format: byte}
        dn: {type: string, description: used only if DER is empty.}
        grant: {type: string}
        line: {type: string}
        notAfter: {type: string, format: date-time, description: used only if DER is empty; zero if only the revocation is known.}
        profile: {type: string, description: 'if empty, inferred from the certificate''s key usages.'}
        reason: {type: integer, format: int64}
        renewable: {type: boolean}
        revokedAt: {type: string, format: date-time}
        revokedBy: {type: string}
        serial: {type: string, description: hexadecimal.}
    pki.Readmission:
      type: object
      properties:
        name: {type: string}
    pki.Readmitted:
      type: object
      required: [name, changed]
      properties:
        changed: {type: boolean, description: false if the name was not kept out.}
        name: {type: string}
    pki.Refusal:
      type: object
      required: [serial, subject, profile, notAfter, why]
      properties:
        names: {type: array, items: {type: string}}
        notAfter: {type: string, format: date-time}
        profile: {type: string}
        serial: {type: string}
        subject: {type: string}
        why: {type: string}
    pki.RenewRequest:
      type: object
      properties:
        certificate: {type: string, format: byte, nullable: true, description: 'the current certificate, DER.'}
        csr: {type: string, format: byte, nullable: true, description: 'DER, for the same key or a new key; names are not required.'}
        nonce: {type: string, format: byte, nullable: true, description: returned by RenewalNonce.}
        proof: {type: string, format: byte, nullable: true, description: result of certs.SignRenewal with the current certificate's key.}
    pki.RevocationPreview:
      type: object
      required: [certificates, permitted]
      properties:
        certificates: {type: array, nullable: true, description: 'Certificates begins with the selected certificate, followed by the other certificates of its renewal chain that would be revoked.', items: {$ref: '#/components/schemas/pki.ListedCertificate'}}
        hint: {type: string, description: 'explains LastAdmin or Quorum, which require force.'}
        lastAdmin: {type: boolean, description: no valid admin certificate would remain.}
        own: {type: boolean, description: they include the caller's certificate.}
        permitted: {type: boolean, description: the caller may revoke them.}
        quorum: {type: boolean, description: the revocation would break quorum.}
        takenOver: {type: boolean, description: another cluster has replaced this cluster in a failover.}
    pki.Revoked:
      type: object
      required: [serial, subject, at, reason]
      properties:
        already: {type: boolean, description: the certificate was already revoked.}
        at: {type: string, format: date-time}
        expired: {type: boolean, description: Expired is true for a certificate that had expired but was still renewable. An expired certificate is not added to a CRL.}
        keyBlocked: {type: boolean, description: KeyBlocked is true if the key is blocked although the certificate keeps an earlier reason.}
        keyUnknown: {type: boolean, description: 'KeyUnknown is true if a compromised key could not be blocked, because its record lacks the certificate.'}
        presumed: {type: boolean, description: 'Presumed is true for an unrecorded certificate that has the name of the requested certificate, and may therefore be its renewal.'}
        reason: {type: string}
        serial: {type: string}
        subject: {type: string}
        unlinked: {type: boolean, description: 'Unlinked is true if the requested certificate is unrecorded, so that its predecessors and renewals may remain valid.'}
    pki.RevokedPage:
      type: object
      required: [revoked]
      properties:
        next: {type: string}
        revoked: {type: array, nullable: true, items: {$ref: '#/components/schemas/pki.Revoked'}}
    pki.Rotation:
      type: object
      required: [generation, phase]
      properties:
        addresses: {type: array, description: URLs that appear only in certificates of the new key., items: {type: string}}
        agents: {type: array, description: the first agents counted in AgentsBehind., items: {$ref: '#/components/schemas/pki.Agent'}}
        agentsBehind: {type: integer, format: int64, description: 'These fields are set only for the cluster CA. They describe the Consul agents that the next step would cut off or, outside a rotation, the agents that are not enrolled.'}
        agentsUntil: {type: string, format: date-time, description: when a staged rotation stops waiting for them.}
        below: {type: array, description: 'services root only: CAs that are still signed by a previous root.', items: {type: string}}
        by: {type: string}
        clients: {type: array, description: 'These fields are set only for the cluster CA. Clients describes the ACME, EST and cfssl clients, which keep the root in a file. PreviousServed is true if the public port serves them a certificate that chains to the previous root until the rotation is finished.', items: {type: string}}
        first: {type: array, description: the first hosts counted in HostsBehind., items: {$ref: '#/components/schemas/pki.IssuedInfo'}}
        generation: {type: integer, format: int64}
        holders: {type: integer, format: int64}
        hosts: {type: array, description: the first hosts counted in HostsBehind., items: {$ref: '#/components/schemas/pki.Host'}}
        hostsBehind: {type: integer, format: int64, description: These fields are set by Hosts.AddHosts in package authority.}
        imported: {type: boolean, description: the old key was imported and may have unrecorded certificates.}
        newRoot: {type: boolean}
        phase: {type: string, description: 'empty if no rotation is in progress. Known values: "", "staged", "applied".'}
        previousServed: {type: boolean}
        silent: {type: array, description: 'unreachable members, which catch up when they return.', items: {type: string}}
        since: {type: string, format: date-time}
        swarms: {type: array, description: Docker swarms that must leave the CA before it is rotated; may be truncated., items: {type: string}}
        unrenewed: {type: integer, format: int64, description: These fields are set only by NamedRotation.RotationHolders in package authority. valid certificates of the previous generation that have not been renewed.}
        until: {type: string, format: date-time}
        waiting: {type: array, description: members that have not adopted the phase yet., items: {type: string}}
        waitsForApply: {type: boolean, description: WaitsForApply is true if other programs than Holdfast's must load the staged root. Until is then shortly before the current CA expires.}
    pki.Sealed:
      type: object
      properties:
        ciphertext: {type: string, format: byte, nullable: true}
        dependsOn: {type: array, description: DependsOn lists the hexadecimal IDs of the clusters that the encrypting member needs in order to start. Decryption ignores it., items: {type: string}}
        keyID: {type: string}
    pki.Trust:
      type: object
      required: [ca, roots]
      properties:
        ancestors: {type: array, description: IDs of the clusters from which this cluster failed over., items: {type: string}}
        ca: {type: string, description: 'PEM trust anchors for relying parties, as in ca.pem.'}
        cluster: {type: string}
        deltas: {type: array, description: Deltas contains the names in Lists that also have a delta CRL., items: {type: string}}
        discovery: {$ref: '#/components/schemas/pki.Discovery'}
        dismissed: {type: array, description: 'lost successors, from which an admin has failed back to this cluster.', items: {type: string}}
        endpoints: {type: array, description: client URLs; set only for built-in issuers., items: {type: string}}
        extended: {type: boolean, description: 'Extended is true if the cluster has extended the CA automatically. A host that already trusts the same keys takes CA with its next renewal, so that the hosts do not all reload at once.'}
        lists: {type: array, description: 'Lists contains the names of the CRLs that apply to certificates of this CA: the CRL of the current generation and, during a rotation, the CRL of the previous generation. Earlier releases do not send this field.', items: {type: string}}
        members: {type: array, description: see Origin.Roots., items: {type: string}}
        partial: {type: boolean, description: Members omits members that have not responded since this member started.}
        replaced: {type: string, description: Replaced contains the PEM-encoded certificates of previous generations of this CA. A certificate issued by a previous generation should be renewed immediately. The certificates in Replaced must not be used as trust anchors.}
        roots: {type: array, nullable: true, description: see Origin.Roots., items: {type: string}}
        stale: {type: boolean, description: 'the member has no leader, so this response may be out of date.'}
        standbys: {type: array, description: see Origin.Roots., items: {type: string}}
        successor: {type: string, description: ID of the cluster that replaced this cluster.}
        takenOver: {type: boolean, description: this cluster has been replaced in a failover.}
        time: {type: string, format: date-time, description: Time is the member's time. A host renews a certificate that is not valid yet by both clocks.}
    pki.WindowCount:
      type: object
      required: [all, unrenewed]
      properties:
        all: {type: integer, format: int64}
        unrenewed: {type: integer, format: int64}
  securitySchemes:
    token:
      description: An etcd auth token or a Consul ACL token.
      scheme: bearer
      type: http
