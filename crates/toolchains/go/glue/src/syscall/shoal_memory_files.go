package syscall

import "internal/stringslite"

// Files grow by pieces, so that a large one needs no second copy.
const shoalPieceBytes = 32 << 10

// A shoalNode is a file or directory below /tmp, which is in the memory of the sandbox.
type shoalNode struct {
	inode    uint64
	modified uint64
	// Nil for a file.
	children map[string]*shoalNode
	// A piece is shorter than its place where the rest was never written.
	pieces [][]byte
	size   int64
}

var shoalLastInode uint64

func shoalNewNode(isDirectory bool) *shoalNode {
	shoalLastInode++
	node := &shoalNode{inode: shoalLastInode}
	if isDirectory {
		node.children = map[string]*shoalNode{}
	}
	node.touch()
	return node
}

func (n *shoalNode) touch() {
	seconds, nanos := now()
	n.modified = uint64(seconds)*1e9 + uint64(nanos)
}

// find returns the directory of a relative path, its last name, and its node if there is one.
func (n *shoalNode) find(path string) (parent *shoalNode, name string, node *shoalNode, errno Errno) {
	for node = n; path != ""; {
		var step string
		if step, path, _ = stringslite.Cut(path, "/"); step == "" || step == "." {
			continue
		}
		switch {
		case node == nil:
			return nil, "", nil, ENOENT
		case node.children == nil:
			return nil, "", nil, ENOTDIR
		case step == "..":
			return nil, "", nil, ENOTSUP
		}
		parent, name, node = node, stringslite.Clone(step), node.children[step]
	}
	return parent, name, node, 0
}

func (n *shoalNode) readAt(buffer []byte, offset int64) int {
	buffer = buffer[:max(min(int64(len(buffer)), n.size-offset), 0)]
	clear(buffer)
	for done := 0; done < len(buffer); {
		index, start := int(offset/shoalPieceBytes), int(offset%shoalPieceBytes)
		if index < len(n.pieces) && start < len(n.pieces[index]) {
			copy(buffer[done:], n.pieces[index][start:])
		}
		done += shoalPieceBytes - start
		offset += int64(shoalPieceBytes - start)
	}
	return len(buffer)
}

func (n *shoalNode) writeAt(bytes []byte, offset int64) {
	for len(bytes) > 0 {
		index, start := int(offset/shoalPieceBytes), int(offset%shoalPieceBytes)
		for len(n.pieces) <= index {
			n.pieces = append(n.pieces, nil)
		}
		if n.pieces[index] == nil && index > 0 {
			n.pieces[index] = make([]byte, 0, shoalPieceBytes)
		}
		if missing := min(start+len(bytes), shoalPieceBytes) - len(n.pieces[index]); missing > 0 {
			n.pieces[index] = append(n.pieces[index], make([]byte, missing)...)
		}
		count := copy(n.pieces[index][start:], bytes)
		bytes, offset = bytes[count:], offset+int64(count)
		n.size = max(n.size, offset)
	}
	n.touch()
}

func (n *shoalNode) truncate(size int64) {
	if last := int(size / shoalPieceBytes); last < len(n.pieces) {
		clear(n.pieces[last+1:])
		n.pieces = n.pieces[:last+1]
		n.pieces[last] = n.pieces[last][:min(len(n.pieces[last]), int(size%shoalPieceBytes))]
	}
	n.size = size
	n.touch()
}

func (n *shoalNode) stat() Stat_t {
	stat := Stat_t{Dev: shoalTemporary, Ino: n.inode, Filetype: FILETYPE_REGULAR_FILE, Nlink: 1, Size: uint64(n.size)}
	stat.Atime, stat.Mtime, stat.Ctime = n.modified, n.modified, n.modified
	if n.children != nil {
		stat.Filetype = FILETYPE_DIRECTORY
	}
	return stat
}

func (n *shoalNode) contains(other *shoalNode) bool {
	for _, child := range n.children {
		if child.contains(other) {
			return true
		}
	}
	return n == other
}
