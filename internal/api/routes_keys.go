package api

import (
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Routes about the keys of members and of the cluster.
var (
	Seal = post[admintypes.SealRequest, admintypes.SealState]("Seal", "seal", Server|SealSocket, rotateKeys,
		"Reports on, verifies or rotates the keys of a data directory.", slow, refusedIn(Etcd, errKeysLocal))
	KeyringCode = codeRoutes("KeyringCode", "recovery", Server|SealSocket, rotateKeys, "a recovery code for the member's keyring")
	GossipKey   = get[None, admintypes.KeyAnswer]("GossipKey", "gossip-key", Server, rotateKeys,
		"Returns the gossip key.")
	RotateGossipKey = post[GossipStep, admintypes.GossipRotation]("RotateGossipKey", "gossip-key", Server, rotateKeys,
		"Rotates the gossip key of all agents.")
	SecretRotation = get[None, admintypes.SecretRotation]("SecretRotation", "cluster-secret", Server, readCAs,
		"Reports on the latest rotation of the cluster secret.", noCA)
	RotateSecret = post[Empty, admintypes.SecretRotation]("RotateSecret", "cluster-secret", Server, rotateKeys,
		"Rotates the cluster secret.", noCA)
)

// Routes of the key management service (KMS) and of value encryption.
var (
	KMSStatus = get[None, pkitypes.KeyStatus]("KMSStatus", "kms/status", Server, useKMS,
		"Identifies the current KMS key.", keyService)
	KMSEncrypt = post[admintypes.Plain, pkitypes.Sealed]("KMSEncrypt", "kms/encrypt", Server, useKMS,
		"Encrypts a value with the current KMS key.", keyService)
	KMSDecrypt = post[pkitypes.Sealed, admintypes.Plain]("KMSDecrypt", "kms/decrypt", Server, useKMS,
		"Decrypts a value with the KMS key that encrypted it.", keyService)
	EnrollKMS = post[pkitypes.EnrolRequest, pkitypes.EnrolResponse]("EnrollKMS", "kms/certificate", Server, useKMS.but("Only admins can request another name than their own."),
		"Issues the certificate of a KMS plugin.", keyService)
	RotateKMSKey = post[Empty, pkitypes.KeyStatus]("RotateKMSKey", "kms/rotate", Server, manageEncryption,
		"Creates a KMS key and makes it the current key.", keyService)
	ListKMSKeys = get[None, pkitypes.KeyList]("ListKMSKeys", "kms/keys", Server, manageEncryption,
		"Lists the KMS keys and their use.", keyService, slow)
	DisableKMSKey = post[pkitypes.DisableKeyRequest, pkitypes.KeyChange]("DisableKMSKey", "kms/disable", Server, manageEncryption,
		"Disables a previous KMS key.", keyService, slow)
	EnableKMSKey = post[pkitypes.EnableKeyRequest, pkitypes.KeyEnabling]("EnableKMSKey", "kms/enable", Server, manageEncryption,
		"Enables a disabled KMS key.", keyService)
	EncryptionStatus = get[None, admintypes.EncryptionStatus]("EncryptionStatus", "encryption/status", Server, manageEncryption,
		"Describes the active encryption configuration.", keyService)
	AuditEncryption = post[admintypes.StepRequest, admintypes.Step]("AuditEncryption", "encryption/audit", Server, manageEncryption,
		"Counts a page of values by the key that encrypts them.", keyService)
	Reencrypt = post[admintypes.StepRequest, admintypes.Step]("Reencrypt", "encryption/rewrite", Server, manageEncryption,
		"Encrypts a page of stale values with the current key.", keyService)
	StoredValue = post[admintypes.StoredRequest, admintypes.Stored]("StoredValue", "encryption/stored", Server, manageEncryption,
		"Returns a value as it is stored, without decrypting it.", keyService)
	ForgetEncryption = post[Empty, Empty]("ForgetEncryption", "encryption/forget", Server, manageEncryption,
		"Deletes the record that an encryption configuration was declared.", keyService)
	ForgetEncryptionKeys = post[Empty, Empty]("ForgetEncryptionKeys", "encryption/forget-keys", Server, manageEncryption,
		"Deletes the names of keys that are not in the active encryption configuration.", keyService)
)

var (
	rotateKeys       = inHandler(policy.KeyRotate)
	useKMS           = inHandler(policy.KMSUse)
	manageEncryption = inHandler(policy.EncryptionManage)

	errKeysLocal = fault.New(fault.Unsupported, "in this mode, keys are managed on the member's host").
			WithHint("start the member with --admin-socket PATH and pass --endpoints unix://PATH, or stop the member and pass --data-dir DIR")
)

func keyService(s *Spec) { s.MaxBody, s.NoStore = 64<<10, true }

// GossipStep is the request to rotate the gossip key.
type GossipStep struct {
	Finish bool `json:"finish"` // remove the previous keys instead
}

// CodeRoutes create one kind of recovery code. Prepare, Commit and Withdraw let a client store the
// code before it takes effect. Earlier releases have only Create.
type CodeRoutes struct {
	Create                    Route[None, admintypes.RecoveryAnswer]
	Prepare, Commit, Withdraw Route[admintypes.CodeStep, admintypes.CodeState]
}

func codeRoutes(name, path string, modes Mode, p Permission, what string) CodeRoutes {
	step := post[admintypes.CodeStep, admintypes.CodeState]
	return CodeRoutes{
		Create:   post[None, admintypes.RecoveryAnswer]("Create"+name, path, modes&^SealSocket, p, "Creates and activates "+what+" in one step."),
		Prepare:  step("Prepare"+name, path+"/prepare", modes, p, "Returns a ticket with which the caller can activate "+what+"."),
		Commit:   step("Commit"+name, path+"/commit", modes, p, "Activates "+what+", given a ticket."),
		Withdraw: step("Withdraw"+name, path+"/withdraw", modes, p, "Ensures that a ticket can no longer activate "+what+"."),
	}
}
