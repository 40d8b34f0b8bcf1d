package quic

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strconv"
	"time"
)

const (
	headerSize = 16
	bodyMax    = 16384
)

const (
	kindHello     = 0x01
	kindGoAway    = 0x02
	kindLeader    = 0x04
	kindThrottle  = 0x05
	kindSubscribe = 0x20
	kindEvent     = 0x21
	kindAck       = 0x22
	kindReply     = 0x80
	kindError     = 0xff
)

const (
	partOffer        = 1
	partMoved        = 2
	partFieldAtFault = 3
	partCaller       = 4
	partTags         = 5
	partWatch        = 7
	partOfferWallet  = 9
	partRetryAdvice  = 10
	partAuthorised   = 11
	partLink         = 12
	partChannelRef   = 16
	partRefundOrigin = 19
	partPayerAmount  = 30
	partRefunded     = 31
	partLinkID       = 32
	partCodeID       = 33
	partExisting     = 34
	partForcedOut    = 35
	partPayerWallet  = 40
	partDetail       = 41
	partExecutesBy   = 46
)

var (
	le           = binary.LittleEndian
	errMalformed = errors.New("malformed frame")
)

type frame struct {
	kind        byte
	correlation uint64
	body        []byte
}

func (f frame) appendTo(out []byte) []byte {
	out = append(le.AppendUint32(out, uint32(len(f.body))), f.kind, 0, 0, 0)
	return append(le.AppendUint64(out, f.correlation), f.body...)
}

func readFrame(in io.Reader) (frame, error) {
	var header [headerSize]byte
	if _, err := io.ReadFull(in, header[:]); err != nil {
		return frame{}, err
	}
	length := le.Uint32(header[:])
	if length > bodyMax || le.Uint16(header[6:]) != 0 {
		return frame{}, errMalformed
	}
	f := frame{header[4], le.Uint64(header[8:]), make([]byte, length)}
	_, err := io.ReadFull(in, f.body)
	return f, err
}

// reader decodes a body. Past its end it returns zeros and sets short, so callers check once.
type reader struct {
	rest  []byte
	short bool
}

var zeros [1 << 16]byte

func (r *reader) take(n uint16) []byte {
	if int(n) > len(r.rest) {
		r.rest, r.short = nil, true
		return zeros[:n]
	}
	taken := r.rest[:n]
	r.rest = r.rest[n:]
	return taken
}

func (r *reader) u8() uint8               { return r.take(1)[0] }
func (r *reader) u16() uint16             { return le.Uint16(r.take(2)) }
func (r *reader) u32() uint32             { return le.Uint32(r.take(4)) }
func (r *reader) u64() uint64             { return le.Uint64(r.take(8)) }
func (r *reader) i64() int64              { return int64(r.u64()) }
func (r *reader) duration() time.Duration { return time.Duration(r.u32()) * time.Millisecond }
func (r *reader) currency() string        { return string(bytes.TrimRight(r.take(3), "\x00")) }

func (r *reader) text() string {
	if text := r.take(uint16(r.u8())); !r.short {
		return string(text)
	}
	return ""
}

func (r *reader) transactionID() string {
	if id := r.u64(); id != 0 {
		return strconv.FormatUint(id, 10)
	}
	return ""
}

func (r *reader) optionalAmount() *int64 {
	if amount := r.i64(); !r.short {
		return new(amount)
	}
	return nil
}

// part returns a reader for the first part of this kind in the rest of the body. It is empty if
// there is none.
func (r *reader) part(kind byte) *reader { return &reader{rest: findPart(r.rest, kind)} }

func findPart(parts []byte, wanted byte) []byte {
	for r := (reader{rest: parts}); len(r.rest) > 0; {
		if kind, content := r.u8(), r.take(r.u16()); kind == wanted && !r.short {
			return content
		}
	}
	return nil
}
