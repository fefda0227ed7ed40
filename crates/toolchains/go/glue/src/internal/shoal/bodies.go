package shoal

import (
	"io"
	"runtime"
	"slices"
	"unsafe"
)

// A Field is a header or a trailer, with its name in lower case.
type Field struct{ Name, Value string }

// They describe one connection, which is the host's. It refuses them.
var hopByHop = []string{
	"connection", "host", "http2-settings", "keep-alive", "proxy-authenticate", "proxy-authorization", "proxy-connection", "te",
	"transfer-encoding", "upgrade",
}

// An Incoming is the body of a message from the host.
type Incoming struct {
	// Set when Read has returned io.EOF.
	Trailers []Field
	reader   reader
	// A future that says whether the body was complete, and what it has said.
	trailers uint32
	ending   error
}

// An Outgoing is the body of a message for the host.
type Outgoing struct {
	writer writer
	// The writable end of the future that says whether the body was complete.
	trailers uint32
	// A future that says whether the message was sent. The host ends the connection of a call when it is dropped.
	sent uint32
	// The part of the length of a response that no Write has offered yet. It is negative without a length.
	remaining int64
}

func consume(message uint32, consumeBody func(message, outcome uint32, ends *result)) *Incoming {
	outcome, report := split(outcomeNew())
	ends, success := new(result), new(result)
	consumeBody(message, outcome, ends)
	whenCopied(report, outcomeWrite(report, success), func(uint32) {
		runtime.KeepAlive(success)
		outcomeDropWritable(report)
	})
	return &Incoming{reader: reader{stream{handle: ends.word(0)}}, trailers: ends.word(4)}
}

func (b *Incoming) Read(buffer []byte, stop <-chan struct{}) (int, error) {
	if b.ending != nil {
		return 0, b.ending
	}
	count, err := b.reader.read(buffer, stop)
	if err != io.EOF {
		return count, err
	}
	outcome := new(result)
	if awaitCopy(b.trailers, trailersRead(b.trailers, outcome), stop, trailersCancelRead) != copyCompleted {
		return 0, ErrStopped
	}
	if b.ending = io.EOF; outcome.tag(0) != 0 {
		b.ending = httpError(outcome)
	} else if outcome.tag(8) != 0 {
		b.Trailers = takeFields(outcome.word(12))
	}
	return 0, b.ending
}

// Close stops a Read that waits.
func (b *Incoming) Close() {
	b.reader.close()
	release(&b.trailers, trailersCancelRead, trailersDropReadable)
}

// newOutgoing also returns the ends for the host. Without a body, contents is 0.
func newOutgoing(hasBody bool) (body *Outgoing, contents, trailers uint32) {
	body = new(Outgoing)
	if hasBody {
		contents, body.writer.handle = split(streamNew())
	}
	trailers, body.trailers = split(trailersNew())
	return body, contents, trailers
}

// Write fails when the peer has left.
func (b *Outgoing) Write(bytes []byte) (int, error) { return b.WriteUntil(bytes, nil) }

// WriteUntil also fails when stop is closed.
func (b *Outgoing) WriteUntil(bytes []byte, stop <-chan struct{}) (int, error) {
	b.remaining -= int64(len(bytes))
	return b.writer.write(bytes, stop)
}

// Finish ends the body as complete.
func (b *Outgoing) Finish(trailers []Field) {
	outcome := new(result)
	if len(trailers) > 0 && b.trailers != 0 {
		fields, err := newFields(trailers)
		if err != nil {
			b.Abort()
			return
		}
		outcome[1] = 1 | uint64(fields)<<32
	}
	b.end(outcome)
}

// Abort ends the body as broken, unless it has ended.
func (b *Outgoing) Abort() { b.end(&result{1, internalError}) }

func (b *Outgoing) end(outcome *result) {
	b.writer.close()
	future := b.trailers
	if future == 0 {
		return
	}
	b.trailers = 0
	whenCopied(future, trailersWrite(future, outcome), func(code uint32) {
		if code != copyCompleted && outcome.tag(0) == 0 && outcome.tag(8) != 0 {
			fieldsDrop(outcome.word(12))
		}
		trailersDropWritable(future)
	})
}

// AwaitSent returns when the host is done with a response, and whether it has sent all of it.
func (b *Outgoing) AwaitSent() bool {
	outcome := new(result)
	code := awaitCopy(b.sent, outcomeRead(b.sent, outcome), nil, outcomeCancelRead)
	b.Release()
	// The host also reports success if the client has left before the first read of the body.
	isComplete := b.trailers == 0 || b.remaining == 0
	return code == copyCompleted && outcome.tag(0) == 0 && isComplete
}

// Release lets the host end the connection.
func (b *Outgoing) Release() { release(&b.sent, outcomeCancelRead, outcomeDropReadable) }

func newFields(fields []Field) (uint32, error) {
	fields = slices.DeleteFunc(fields, func(field Field) bool { return slices.Contains(hopByHop, field.Name) })
	// The texts are copied, since an address on a stack may change.
	size := 1
	for _, field := range fields {
		size += len(field.Name) + len(field.Value)
	}
	texts := make([]byte, 0, size)
	for _, field := range fields {
		texts = append(append(texts, field.Name...), field.Value...)
	}
	texts = append(texts, 0)
	at := heapAddress(&texts[0])
	entries := make([]uint32, 0, 4*len(fields)+1)
	for _, field := range fields {
		nameLength, valueLength := uint32(len(field.Name)), uint32(len(field.Value))
		entries = append(entries, at, nameLength, at+nameLength, valueLength)
		at += nameLength + valueLength
	}
	outcome := new(result)
	fieldsFromList(unsafe.SliceData(entries), uint32(len(fields)), outcome)
	runtime.KeepAlive(texts)
	if outcome.tag(0) != 0 {
		return 0, &Error{Text: "the host refuses the headers: one is invalid or forbidden, or together they are too large"}
	}
	return outcome.word(4), nil
}

// takeFields reads and drops fields of the host.
func takeFields(handle uint32) []Field {
	list, memory := returned(func(list *result) { fieldsCopyAll(handle, list) })
	fieldsDrop(handle)
	fields := make([]Field, list.word(4))
	for index := range fields {
		entry := list.word(0) + 16*uint32(index)
		fields[index].Name = memory.text(memory.word(entry), memory.word(entry+4))
		fields[index].Value = memory.text(memory.word(entry+8), memory.word(entry+12))
	}
	return fields
}
