// Package authority is the cluster's certificate authority: its own issuers, named authorities, joining and revocation.
//
// Job: store authorities, issued certificates and revocations as rows of SpaceCA; issue by profile and policy; revoke; make and write
// revocation lists; admit a new member that has a token. Not its job: making certificates (ca), HTTP (adminapi), closing connections
// (core's effect, authn's registry), keeping the cluster secret (node provides it as Secrets).
// The types and errors that clients see are in api/pkitypes, and the KMS keys are in pki/kmskeys.
//
// Parts: each job has a type of its own, which holds its state and has a field for each part that it needs. All are built on base (base.go),
// which reads and commits rows and checks rights. A part knows only parts above it in this list, and none knows Authority. Most know
// ownIssuers and directory; the last column has the others.
//
//	part                file                job                                     also knows
//	ownIssuers          generation.go       the cluster's own issuers, in memory
//	directory           directory.go        finds authorities by name
//	signers             signers.go          opens and seals their keys
//	records             records.go          reads what was issued and revoked
//	uses                last_used.go        when credentials were last used
//	inventory           inventory.go        lists everything that gives access      records, uses
//	revocationLists     crl.go              full and delta lists                    signers
//	responder           standing.go         OCSP, certificates for anybody          signers, records
//	lifecycle           create.go           creates, changes and ends authorities   signers, records, revocationLists
//	grants              grants.go           who may ask without being an admin
//	signing             sign.go             certifies requests                      signers, records, grants, uses
//	renewals            renew.go            the next certificate of a holder        signers, records, grants, signing
//	revoker             revoke.go           revokes                                 records, revocationLists, grants
//	removals            rotate_removed.go   what a removed member leaves behind     records, revoker, inventory
//	memberCertificates  members.go          certificates and pins of members        records
//	joining             join.go             join tokens, new members                memberCertificates
//	swarms              swarm.go            Docker swarms                           signers, records, signing, revoker
//	estEnrolment        est.go              EST                                     grants, signing, renewals
//	ownRotation         rotate.go           replaces the cluster's own authority    records, removals, grants, estEnrolment
//	servicesRotation    rotate_services.go  replaces the services root              signers, revocationLists
//	namedRotation       rotate_named.go     replaces a named authority              signers, records, swarms, both rotations above
//	sharedSecrets       sealed.go           the gossip key, sealing rows anew       removals
//	endings             ending.go           certificates that end soon              records
//	certificateLog      log.go              the log of certificates
//	describer           describe.go         descriptions, the index, what to trust  revocationLists
//	hosts               hosts.go            what programs on hosts have reported    records, renewals, describer, uses
//	Mover               import.go           import and export                       signers, records, revocationLists, lifecycle
//
// New connects them. Authority embeds all but servicesRotation and Mover, so their exported methods are its own, and gives them their
// periodic work (Maintain).
//
// Every certificate enters the records through records.keep, and becomes the renewal of another through records.join (credential.go).
//
// Invariants: a certificate is released only after the record of its issue is committed, and that commit fails if the rows on which the
// decision was based have changed. A revocation is written once and never undone. Every member writes the same bytes of a list. A token
// admits one key, once; the same key may repeat its request until it gets the answer. The rows have private keys of issuers only in the
// sealed form of Secrets. The private key of a member or a client never leaves its host: only a signing request is sent.
//
// Lock order: ownIssuers.mu, signers.mu, uses.mu and signing.issuingCache are leaves; none is held across a call of core. ownRotation.staging comes
// before them and is held while a generation is staged. revocationLists.kept is held while the rows of a short list are read, and no other
// lock of this package is taken under it.
//
// Key schema, all in SpaceCA: docs/formats/pki.md.
package authority
