// Package authority implements the cluster's certificate authority (CA): the built-in issuers,
// named CAs, the admission of new members, and revocation.
//
// The package stores CAs, issued certificates and revocations as rows of SpaceCA. It issues
// certificates according to profiles and policies, revokes them, signs certificate revocation lists
// (CRLs), and admits new members that present a join token.
//
// The types and errors that clients see are in api/pkitypes, the KMS keys are in pki/kmskeys, and the
// indexes of the records are in pki/certindex. Package caspace declares the rows.
// Package certs encodes and signs certificates, and package adminapi serves HTTP. Packages core and
// authn close the connections of revoked certificates. Package node stores the cluster secret and
// provides it as [Secrets].
//
// # Parts
//
// [Authority] is divided into parts. Each part is a type that holds its own state and has a field
// for each part that it depends on. The exported parts are named fields of Authority. They are not
// embedded, so callers name the part that they use, as in a.Signing.Sign. The exception is
// [Mover], which is returned by a method. [New] connects the parts, and [Authority.Maintain]
// runs their periodic work.
//
// Every part embeds base, which reads and commits rows and checks permissions. A part depends only
// on parts above it in the following table, and never on Authority. Most parts depend on
// ClusterIssuers and Directory, so the last column omits these two.
//
//	Part                File                  Purpose                         Depends on
//	ClusterIssuers      generation.go         cluster CA, cached in memory
//	Directory           directory.go          lookup of CAs by name
//	signers             signers.go            encryption of CA keys
//	records             records.go            issued and revoked certificates
//	Usage               last_used.go          last use of credentials
//	Unrecorded          unrecorded.go         certificates issued elsewhere   records
//	Inventory           inventory.go          list of active credentials      records, Usage
//	Listing             listing.go            certificates by expiry          records, Usage
//	CRLs                crl.go                full and delta CRLs             signers
//	Responder           certificate_status.go OCSP, certificate downloads     signers
//	Lifecycle           create.go             creating and changing CAs       signers, records, CRLs
//	Grants              grants.go             access for non-admins
//	Signing             sign.go               issuance from CSRs              signers, records,
//	                                                                          Grants, Usage
//	Renewals            renew.go              renewal by the holder           signers, records,
//	                                                                          Grants, Signing
//	Revoker             revoke.go             revocation                      records, CRLs, Grants
//	Removals            rotate_removed.go     cleanup after member removal    records, Revoker,
//	                                                                          Inventory
//	MemberCertificates  members.go            member certificates and pins    records
//	Joining             join.go               join tokens, new members        MemberCertificates
//	Swarms              swarm.go              Docker swarms                   signers, records,
//	                                                                          Signing, Revoker
//	EST                 est.go                EST enrollment                  Grants, Signing,
//	                                                                          Renewals
//	ClusterRotation     rotate.go             rotation of the cluster CA      records, Removals,
//	                                                                          Grants, EST
//	servicesRotation    rotate_services.go    rotation of the services root   signers, CRLs
//	NamedRotation       rotate_named.go       rotation of named CAs           signers, records,
//	                                                                          Swarms, both rotations
//	SharedSecrets       sealed.go             re-encryption                   Removals
//	Expirations         expiry.go             expiry warnings                 records
//	CertificateLog      log.go                certificate log
//	Describer           describe.go           CA details, trust anchors       CRLs
//	Hosts               hosts.go              check-ins from hosts            records, Renewals,
//	                                                                          Describer, Usage
//	AgentContacts       agent_contacts.go     calls from Consul agents        records
//	StaleClients        stale_clients.go      clients that do not renew       records
//	Extensions          extend.go             extension of CA certificates    signers, Hosts,
//	                                                                          Removals, Swarms
//	Mover               import.go             import and export               signers, records,
//	                                                                          CRLs, Lifecycle
//
// # Records
//
// Every certificate that the cluster issues is recorded by records.keep. A certificate and its
// successive renewals form a renewal chain, which records.addToChain extends. Both functions are in
// credential.go. The key schema is documented in docs/formats/pki.md.
//
// # Invariants
//
//   - A certificate is returned only after its record is committed. The commit fails if any row
//     that the decision was based on has changed.
//   - The request of a subject commits nothing after the loss of its permission has been
//     acknowledged; see permit.go.
//   - A revocation is written once and never undone.
//   - All members produce byte-identical CRLs.
//   - A join token admits exactly one key. The holder of that key may retry its request until it
//     receives the response.
//   - The private keys of CAs are stored only after encryption with Secrets.
//   - The private key of a member or client never leaves its host. Only a certificate signing
//     request (CSR) is sent.
//
// # Lock order
//
// Grants.wide is held only during reads of the local state.
//
// ClusterIssuers.mu, signers.mu, Usage.mu and Signing.issuingCache are leaf locks, and none of them
// is held during a call to package core. ClusterRotation.staging is acquired before them and is
// held while a generation is staged. CRLs.cache is held while the rows of a small CRL are read, and
// no other lock of this package is acquired under it. The locks of package certindex are held
// during reads of the local state, and no lock of this package is acquired under them either.
package authority
