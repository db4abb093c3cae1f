package etcdapi

import (
	"bytes"
	"fmt"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
)

// streamErrorMarshaler adds the fields of etcd 3.5's gateway to the error that ends a stream.
// Without grpc_code, Patroni 4.0 does not retry a lease renewal, and demotes PostgreSQL.
type streamErrorMarshaler struct{ *runtime.JSONPb }

// Marshal implements runtime.Marshaler.
func (m streamErrorMarshaler) Marshal(v any) ([]byte, error) {
	data, err := m.JSONPb.Marshal(v)
	chunk, _ := v.(map[string]proto.Message)
	status, ok := chunk["error"].(interface{ GetCode() int32 })
	if err != nil || !ok || status.GetCode() == 0 {
		return data, err
	}
	code := status.GetCode()
	return fmt.Appendf(bytes.TrimSuffix(data, []byte("}}")), `,"grpc_code":%d,"http_code":%d}}`, code, runtime.HTTPStatusFromCode(codes.Code(code))), nil
}
