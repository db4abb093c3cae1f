package admintypes

import (
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

// ErrSealSilent means that the member in SealRequest.Member is down or unreachable. Its kind keeps a
// client from repeating a change through another endpoint.
var ErrSealSilent = fault.New(fault.Conflict, "the member did not answer the key request")

// SealOp is an operation on the keys of a data directory.
type SealOp string

// Operations of a SealRequest. Each operation returns when its change is durable. Re-encryption and
// verification continue in the background, and SealProgress reports on them.
const (
	SealStatus     SealOp = "status"      // test the configured KEK source, and count the files of each generation
	SealProgress   SealOp = "progress"    // return the latest known state without contacting a provider
	SealRotateData SealOp = "rotate-data" // rotate the data keys, or resume an unfinished rotation
	SealRotateKEK  SealOp = "rotate-kek"  // replace the KEK, and then the data keys
	SealAddSlot    SealOp = "add-slot"    // add a slot for To or Key
	SealRemoveSlot SealOp = "remove-slot" // remove Slot, and rotate the data keys
	SealVerify     SealOp = "verify"      // start reading and authenticating every file
	// SealAddRecovery adds a slot for each of RecoveryCodes that has none. Without codes, it only
	// shows that the member supports the operation.
	SealAddRecovery SealOp = "add-recovery"
)

// SealRequest asks for an operation on the keys of a data directory.
type SealRequest struct {
	Op SealOp `json:"op"`
	// Member is the name or hexadecimal ID of the member. The default is the member that receives
	// the request.
	Member string `json:"member,omitempty"`
	// To is the location of the new key encryption key (KEK), in the syntax of --seal-kek. Paths are
	// absolute and refer to the member's host.
	To string `json:"to,omitempty"`
	// Key is the text of a new KEK that the operator will store in the configured source. If To and
	// Key are empty, SealRotateKEK lets the member choose or generate the key.
	Key string `json:"key,omitempty"`
	// KeepSource leaves the change to Key pending, even if the member could replace its source.
	KeepSource bool `json:"keepSource,omitempty"`
	// RecoveryCodes are existing recovery codes of the keyring. A TPM slot requires one as proof. A
	// code that an earlier release created must be given once before the KEK can be replaced.
	RecoveryCodes []string `json:"recoveryCodes,omitempty"`
	// Slot is the ID of the slot to remove.
	Slot uint32 `json:"slot,omitempty"`
	// BytesPerSecond limits the rate of re-encryption or verification. If it is 0, the default applies.
	BytesPerSecond int64 `json:"bytesPerSecond,omitempty"`
}

// SealState describes the keys of a data directory.
type SealState struct {
	Member  string   `json:"member,omitempty"`  // name of the member; empty if the directory was opened locally
	Members []string `json:"members,omitempty"` // values for SealRequest.Member that cover the whole cluster

	Fingerprint string `json:"fingerprint"` // identifies the current data keys
	Generation  uint32 `json:"generation"`  // number of the current data keys
	Key         string `json:"key"`         // the configured KEK source
	Protects    string `json:"protects"`    // what encryption at rest protects with that source
	// Fallback is the file that would open the keyring at the next start although the configured
	// source does not, such as the previous content of a key file.
	Fallback string `json:"fallback,omitempty"`

	Slots       []SealSlot       `json:"keySlots"`
	Generations []SealGeneration `json:"generations"` // all generations in the keyring, oldest first

	Pending      *SealPending      `json:"pending,omitempty"`      // set while a new KEK waits for the configured source
	Reencryption *SealReencryption `json:"reencryption,omitempty"` // set until all previous generations are destroyed
	Verification *SealVerification `json:"verification,omitempty"` // the latest verification by this process
	Problems     []SealProblem     `json:"problems,omitempty"`
	Warnings     []SealProblem     `json:"warnings,omitempty"` // about the settings of providers

	// Unchanged is set in the response to a SealRotateKEK whose KEK was already in use.
	Unchanged bool `json:"unchanged,omitempty"`
	// Notes are sentences that state what the operation did and what to do next.
	Notes []string `json:"notes,omitempty"`
}

// SealSlot is a key that unlocks a keyring.
type SealSlot struct {
	ID       uint32 `json:"id"`
	Key      string `json:"key"`                // type and fingerprint or address of the KEK
	InUse    bool   `json:"inUse,omitempty"`    // the configured source opened the slot in the latest test
	Recovery bool   `json:"recovery,omitempty"` // the slot belongs to a recovery code
	Pending  bool   `json:"pending,omitempty"`  // the slot belongs to a new KEK; see SealPending
	// Unavailable means that the slot's provider is in the configured source, but did not answer.
	Unavailable bool `json:"unavailable,omitempty"`
}

// SealGeneration is one generation of data keys, with the files that use it as of the latest scan.
type SealGeneration struct {
	Number uint32 `json:"number"`
	Files  int    `json:"files"`
	Bytes  int64  `json:"bytes"`
}

// SealPending describes a new KEK that has a slot but is not in use yet. The previous KEK keeps its
// slot until a running member has opened the new slot with its configured source.
type SealPending struct {
	Slot uint32 `json:"slot"`
	Key  string `json:"key"`
	// Next states what the operator must do to complete the change.
	Next string `json:"next"`
	// Source is the text to store in the configured source in place of the previous key. It is set
	// only in the response to SealRotateKEK with To.
	Source string `json:"source,omitempty"`
}

// SealReencryption is the progress of re-encryption.
type SealReencryption struct {
	Files   int    `json:"files"`             // files that still use a previous generation
	Bytes   int64  `json:"bytes"`             // their size
	Done    int64  `json:"doneBytes"`         // bytes that this process has re-encrypted in this rotation
	Blocked string `json:"blocked,omitempty"` // why the latest pass failed; the member retries
}

// SealVerification is the progress and result of a verification.
type SealVerification struct {
	Started  time.Time     `json:"started"`
	Running  bool          `json:"running"`
	Bytes    int64         `json:"bytes"`           // bytes read so far
	Findings []SealFinding `json:"findings"`        // at most 100
	Error    string        `json:"error,omitempty"` // set if the verification could not finish
}

// SealFinding is a file that failed verification.
type SealFinding struct {
	Path  string `json:"path"`
	Kind  string `json:"kind"`
	Error string `json:"error"`
}

// SealProblem is a problem with the keys of a data directory. Its reason is also a reason of the status.
type SealProblem struct {
	Reason string `json:"reason"`
	Text   string `json:"text"`
	Hint   string `json:"hint"`
}

// Sealing describes the status of encryption at rest.
type Sealing struct {
	Fingerprint string   `json:"fingerprint"` // fingerprint of the keyring's root key
	Generation  uint32   `json:"generation"`
	Key         string   `json:"key"` // location of the KEK that unlocked the keyring
	Slots       []string `json:"slots"`
	Protects    string   `json:"protects"`
	Throwaway   bool     `json:"throwaway,omitempty"` // the data directory is deleted with its container or pod
}
