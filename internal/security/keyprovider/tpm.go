package keyprovider

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/google/go-tpm/tpm2"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/seal"
)

const (
	tpmTimeout = 30 * time.Second // A discrete TPM can take seconds to derive a key.
	pcrCount   = 24
	nonceSize  = 16
)

// pcrSet is a set of PCRs in the SHA-256 bank. Bit n represents PCR n.
type pcrSet uint32

func (s pcrSet) list() (pcrs []uint) {
	for n := range uint(pcrCount) {
		if s&(1<<n) != 0 {
			pcrs = append(pcrs, n)
		}
	}
	return pcrs
}

func (s pcrSet) String() string {
	var texts []string
	for _, n := range s.list() {
		texts = append(texts, strconv.Itoa(int(n)))
	}
	return strings.Join(texts, ",")
}

func (s pcrSet) selection() tpm2.TPMLPCRSelection {
	return tpm2.TPMLPCRSelection{PCRSelections: []tpm2.TPMSPCRSelection{{Hash: tpm2.TPMAlgSHA256, PCRSelect: tpm2.PCClientCompatible.PCRs(s.list()...)}}}
}

// tpm seals keys under the storage root key (SRK) of a TPM 2.0. It stores nothing in the TPM.
type tpm struct {
	path string
	pcrs pcrSet
}

func parseTPM(text string) (*provider, error) {
	l, err := parseLocation(text, tpmTimeout, "pcrs")
	if err != nil {
		return nil, err
	}
	path, ok := localPath(l.target)
	if !ok {
		return nil, invalid("write tpm:/dev/tpmrm0", "the TPM is not an absolute path")
	}
	t, where := tpm{path: path}, path
	if list := l.options["pcrs"]; list != "" {
		for item := range strings.SplitSeq(strings.ReplaceAll(list, "+", ","), ",") {
			n, err := strconv.ParseUint(item, 10, 8)
			if err != nil || n >= pcrCount {
				return nil, invalid("list numbers from 0 to 23, such as pcrs=7,11", "the option pcrs is invalid")
			}
			t.pcrs |= 1 << n
		}
		where += "?pcrs=" + t.pcrs.String()
	}
	return &provider{backend: t, kind: seal.WrapTPM, id: keyID("tpm:" + where), name: "TPM " + where, timeout: l.timeout}, nil
}

// sealedObject is the blob of a TPM.
type sealedObject struct {
	pcrs            pcrSet
	parent          []byte // the name of the SRK
	public, private []byte
}

func (o sealedObject) encode() []byte {
	blob := binary.AppendUvarint(nil, uint64(o.pcrs))
	return wire.AppendBytes(wire.AppendBytes(wire.AppendBytes(blob, o.parent), o.public), o.private)
}

func parseSealedObject(blob []byte) (sealedObject, error) {
	r := wire.Reader{B: blob}
	o := sealedObject{pcrs: pcrSet(r.Uvarint32()), parent: r.Bytes(), public: r.Bytes(), private: r.Bytes()}
	if !r.Done() || o.pcrs>>pcrCount != 0 || o.parent == nil || o.public == nil || o.private == nil {
		return sealedObject{}, corrupt("the stored TPM object is malformed")
	}
	return o, nil
}

// storageKey is the loaded SRK.
type storageKey struct {
	tpm2.NamedHandle
	public tpm2.TPMTPublic
}

// createSRK derives the SRK from the TPM's seed and the TCG's standard template. The result is the
// same until the TPM is cleared.
func createSRK(c *tpmConn) (storageKey, error) {
	r, err := tpm2.CreatePrimary{PrimaryHandle: tpm2.TPMRHOwner, InPublic: tpm2.New2B(tpm2.ECCSRKTemplate)}.Execute(c)
	if errors.Is(err, tpm2.TPMRCBadAuth) || errors.Is(err, tpm2.TPMRCAuthFail) {
		return storageKey{}, unavailable("remove the password with `tpm2_changeauth -c owner -p file:PASSWORD-FILE`, or use another provider; do not clear the TPM, because that destroys its keys",
			"the TPM has an owner password")
	} else if err != nil {
		return storageKey{}, err
	}
	c.track(r.ObjectHandle)
	public, err := r.OutPublic.Contents()
	if err != nil {
		return storageKey{}, err
	}
	// Compute the name instead of trusting the response, so that a stored name pins the public key
	// with which sessions are salted.
	name, err := tpm2.ObjectName(public)
	if err != nil {
		return storageKey{}, err
	}
	return storageKey{tpm2.NamedHandle{Handle: r.ObjectHandle, Name: *name}, *public}, nil
}

// startSession starts a salted session that encrypts a parameter in the given direction. If pcrs is
// not empty, the session is a policy session that asserts the current values of those PCRs.
func (k storageKey) startSession(c *tpmConn, pcrs pcrSet, encryption tpm2.AuthOption) (tpm2.Session, error) {
	start := tpm2.HMACSession
	if pcrs != 0 {
		start = tpm2.PolicySession
	}
	session, _, err := start(c, tpm2.TPMAlgSHA256, nonceSize, tpm2.Salted(k.Handle, k.public), encryption)
	if err != nil {
		return nil, err
	}
	c.track(session.Handle())
	if pcrs != 0 {
		_, err = tpm2.PolicyPCR{PolicySession: session.Handle(), Pcrs: pcrs.selection()}.Execute(c)
	}
	return session, err
}

// pcrPolicy returns the digest of a policy that requires the current values of the PCRs. It reads
// each PCR, because a TPM silently omits the PCRs of an inactive bank from a policy.
func pcrPolicy(c *tpmConn, pcrs pcrSet) ([]byte, error) {
	values := sha256.New()
	for _, n := range pcrs.list() {
		r, err := tpm2.PCRRead{PCRSelectionIn: pcrSet(1 << n).selection()}.Execute(c)
		if err != nil {
			return nil, err
		}
		if len(r.PCRValues.Digests) != 1 {
			return nil, unavailable("enable the SHA-256 PCR bank in the firmware, or remove the option pcrs", "the TPM has no SHA-256 value for PCR %d", n)
		}
		values.Write(r.PCRValues.Digests[0].Buffer)
	}
	policy, err := tpm2.NewPolicyCalculator(tpm2.TPMAlgSHA256)
	if err != nil {
		return nil, err
	}
	err = tpm2.PolicyPCR{PcrDigest: tpm2.TPM2BDigest{Buffer: values.Sum(nil)}, Pcrs: pcrs.selection()}.Update(policy)
	return policy.Hash().Digest, err
}

func (t tpm) encrypt(ctx context.Context, key []byte) (blob []byte, err error) {
	err = useTPM(ctx, t.path, func(c *tpmConn) error {
		srk, err := createSRK(c)
		if err != nil {
			return err
		}
		template := tpm2.TPMTPublic{
			Type: tpm2.TPMAlgKeyedHash, NameAlg: tpm2.TPMAlgSHA256,
			// The object has no password to guess, so NoDA only keeps a lockout from blocking it.
			ObjectAttributes: tpm2.TPMAObject{FixedTPM: true, FixedParent: true, NoDA: true, AdminWithPolicy: true, UserWithAuth: t.pcrs == 0},
		}
		if t.pcrs != 0 {
			if template.AuthPolicy.Buffer, err = pcrPolicy(c, t.pcrs); err != nil {
				return err
			}
		}
		session, err := srk.startSession(c, 0, tpm2.AESEncryption(128, tpm2.EncryptIn))
		if err != nil {
			return err
		}
		r, err := tpm2.Create{
			ParentHandle: tpm2.AuthHandle{Handle: srk.Handle, Name: srk.Name, Auth: session},
			InPublic:     tpm2.New2B(template),
			InSensitive: tpm2.TPM2BSensitiveCreate{Sensitive: &tpm2.TPMSSensitiveCreate{
				Data: tpm2.NewTPMUSensitiveCreate(&tpm2.TPM2BSensitiveData{Buffer: key}),
			}},
		}.Execute(c)
		if err == nil {
			blob = sealedObject{t.pcrs, srk.Name.Buffer, r.OutPublic.Bytes(), r.OutPrivate.Buffer}.encode()
		}
		return err
	})
	return blob, err
}

func (t tpm) decrypt(ctx context.Context, blob []byte) (key []byte, err error) {
	o, err := parseSealedObject(blob)
	if err != nil {
		return nil, err
	}
	// Each selection of PCRs is a separate KEK. Otherwise, binding a member to PCRs would not count
	// as a change of the KEK, and an earlier, unbound copy of the keyring would still open its data.
	if o.pcrs != t.pcrs {
		return nil, wrongKey("use the location that created the slot, and change the PCRs with `holdfast rotate kek --to`",
			"the slot is bound to the PCRs [%s], but the location selects [%s]", o.pcrs, t.pcrs)
	}
	err = useTPM(ctx, t.path, func(c *tpmConn) error {
		srk, err := createSRK(c)
		if err != nil {
			return err
		}
		if !bytes.Equal(srk.Name.Buffer, o.parent) {
			return wrongKey("use the original TPM, or open the directory with a recovery code", "the slot was sealed by a different TPM, or this TPM has been cleared")
		}
		loaded, err := tpm2.Load{
			ParentHandle: srk.NamedHandle,
			InPublic:     tpm2.BytesAs2B[tpm2.TPMTPublic](o.public), InPrivate: tpm2.TPM2BPrivate{Buffer: o.private},
		}.Execute(c)
		if e, ok := errors.AsType[tpm2.TPMFmt1Error](err); ok {
			if parameter, _ := e.Parameter(); parameter {
				return corrupt("the TPM rejected the stored object: %v", err)
			}
		}
		if err != nil {
			return err
		}
		c.track(loaded.ObjectHandle)
		session, err := srk.startSession(c, o.pcrs, tpm2.AESEncryption(128, tpm2.EncryptOut))
		if err != nil {
			return err
		}
		r, err := tpm2.Unseal{ItemHandle: tpm2.AuthHandle{Handle: loaded.ObjectHandle, Name: loaded.Name, Auth: session}}.Execute(c)
		if errors.Is(err, tpm2.TPMRCPolicyFail) {
			return wrongKey("boot with the previous firmware, boot loader and Secure Boot settings, or open the directory with a recovery code",
				"the PCRs have changed since the slot was sealed: it is bound to PCRs %s", o.pcrs)
		} else if err != nil {
			return err
		}
		key = r.OutData.Buffer
		return nil
	})
	return key, err
}

// current needs no I/O, because a TPM has no key versions.
func (t tpm) current(_ context.Context, blob []byte) (bool, error) {
	o, err := parseSealedObject(blob)
	return err == nil && o.pcrs == t.pcrs, err
}

func (tpm) dependencies(context.Context) (Dependencies, error) { return Dependencies{}, nil }
