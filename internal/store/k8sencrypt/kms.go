package k8sencrypt

import (
	"bytes"
	"encoding/binary"
)

const (
	kmsV2Prefix = encPrefix + "kms:v2:"
	keyIDField  = 2 // number of the field keyID in kube-apiserver's message EncryptedObject

	wireVarint = 0
	wireBytes  = 2
)

// ParseKMSKeyID returns the ID of the key that protects a value which kube-apiserver encrypted
// through a KMS v2 plugin. It returns nil for any other value. The result is a part of value.
//
// Such a value consists of a prefix, the name of the provider, a colon and a protobuf message.
func ParseKMSKeyID(value []byte) []byte {
	rest, ok := bytes.CutPrefix(value, []byte(kmsV2Prefix))
	if !ok {
		return nil
	}
	_, rest, _ = bytes.Cut(rest, []byte{':'})
	for {
		tag, n := binary.Uvarint(rest)
		if n <= 0 {
			return nil
		}
		number, m := binary.Uvarint(rest[n:]) // the value of a number, or the length of bytes
		if m <= 0 {
			return nil
		}
		switch rest = rest[n+m:]; {
		case tag&7 == wireVarint:
		case tag&7 != wireBytes || number > uint64(len(rest)):
			return nil
		case tag>>3 == keyIDField:
			return rest[:number]
		default:
			rest = rest[number:]
		}
	}
}
