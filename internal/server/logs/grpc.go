package logs

import (
	"bytes"
	"io"
	"log/slog"
	"os"

	"google.golang.org/grpc/grpclog"

	"holdfast.dev/holdfast/internal/base/config"
)

// LimitGRPC gives the errors that gRPC prints on stderr the rate limit of a Log, and its protection
// from a stopped reader, because a client's malformed request causes such an error. It must be called
// before gRPC is used, and does nothing if the user has configured gRPC's log.
func LimitGRPC(stderr io.Writer) {
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		grpclog.SetLoggerV2(newGRPCLogger(stderr))
	}
}

func newGRPCLogger(stderr io.Writer) grpclog.LoggerV2 {
	log, _ := Open(config.Log{}, Streams{Stderr: stderr}) // the default settings are valid
	return grpclog.NewLoggerV2(io.Discard, io.Discard, grpcErrors{log.Logger})
}

type grpcErrors struct{ log *slog.Logger }

// Write logs one line of gRPC's log.
func (g grpcErrors) Write(line []byte) (int, error) {
	g.log.Error("gRPC reported an error", "text", string(bytes.TrimSpace(line)))
	return len(line), nil
}
