package rpc

import (
	"errors"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// read handles frames until the connection ends.
func (c *conn) read() error {
	for {
		if err := c.awaitInput(); err != nil {
			return err
		}
		header, err := c.in.framer.ReadFrameHeader()
		if err != nil {
			return err
		}
		f, err := c.in.framer.ReadFrameForHeader(header)
		if err != nil {
			// After a broken header block, both sides would have different tables for
			// decompression. A broken window update affects one stream only.
			var broken http2.StreamError
			if errors.As(err, &broken) && header.Type == http2.FrameWindowUpdate {
				err = c.brokenUpdate(broken)
			}
			if err != nil {
				return err
			}
			continue
		}
		if err := c.processFrame(f); err != nil {
			return err
		}
	}
}

// processFrame handles a frame.
func (c *conn) processFrame(f http2.Frame) error {
	if !c.established {
		if s, ok := f.(*http2.SettingsFrame); !ok || s.IsAck() {
			return protocolError("the first frame is not SETTINGS")
		}
	}
	switch f := f.(type) {
	case *http2.DataFrame:
		return c.processData(f)
	case *http2.HeadersFrame:
		if b, known := c.cachedBlock(f); known {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.processHeaders(b)
		}
		c.in.block = block{open: true, stream: f.StreamID, end: f.StreamEnded(), fields: c.in.block.fields[:0]}
		c.in.block.malformed = f.HasPriority() && f.Priority.StreamDep == f.StreamID
		c.decoder.SetEmitEnabled(true)
		return c.processHeaderFragment(f.HeaderBlockFragment(), f.HeadersEnded())
	case *http2.ContinuationFrame:
		if err := c.countUseless(); err != nil {
			return err
		}
		return c.processHeaderFragment(f.HeaderBlockFragment(), f.HeadersEnded())
	case *http2.RSTStreamFrame:
		return c.processReset(f)
	case *http2.SettingsFrame:
		return c.processSettings(f)
	case *http2.PingFrame:
		return c.processPing(f)
	case *http2.WindowUpdateFrame:
		return c.processWindowUpdate(f)
	case *http2.PriorityFrame:
		if f.StreamDep == f.StreamID {
			return protocolError("a stream depends on itself")
		}
	case *http2.PushPromiseFrame:
		return protocolError("clients do not push")
	}
	return c.countUseless() // priorities, GOAWAY, and unknown frames
}

// countUseless counts a frame that neither carries a request nor a response.
func (c *conn) countUseless() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.uselessFrame()
}

func (c *conn) uselessFrame() error {
	if c.useless++; c.useless > uselessMax {
		return connError{http2.ErrCodeEnhanceYourCalm, "too many frames without a request"}
	}
	return nil
}

// field adds a decompressed field to the header block that is being read.
func (c *conn) field(f hpack.HeaderField) {
	if !c.in.block.add(f, c.options.HeaderBytesMax) {
		c.decoder.SetEmitEnabled(false)
	}
}

// processHeaderFragment decompresses a part of a header block. Unwanted blocks must be
// decompressed too, since later ones refer to them.
func (c *conn) processHeaderFragment(b []byte, last bool) error {
	c.in.block.bytes += len(b)
	_, err := c.decoder.Write(b)
	if errors.Is(err, hpack.ErrStringLength) || c.in.block.bytes > 2*int(c.options.HeaderBytesMax) {
		return connError{http2.ErrCodeEnhanceYourCalm, "headers are too large"}
	}
	if err == nil && last {
		err = c.decoder.Close()
	}
	if err != nil {
		return connError{http2.ErrCodeCompression, err.Error()}
	}
	if !last {
		return nil
	}
	c.in.block.open = false
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.processHeaders(&c.in.block); err != nil {
		return err
	}
	c.cacheBlock(b, &c.in.block)
	return nil
}

func (c *conn) processReset(f *http2.RSTStreamFrame) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f.StreamID > c.lastID {
		return protocolError("reset of a stream that was not opened")
	}
	if s := c.calls[f.StreamID]; s != nil {
		s.receivedAll = true
		c.closeCall(s)
		return nil
	}
	c.forgetDiscard(f.StreamID)
	return c.uselessFrame()
}

func (c *conn) processSettings(f *http2.SettingsFrame) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.established {
		c.establish()
	} else if err := c.uselessFrame(); err != nil {
		return err
	}
	if f.IsAck() {
		return nil
	}
	if f.NumSettings() > settingsMax {
		return connError{http2.ErrCodeEnhanceYourCalm, "too many settings in one frame"}
	}
	window := c.out.streamWindow // only the last value counts: changing all windows is expensive
	err := f.ForeachSetting(func(s http2.Setting) error {
		if err := s.Valid(); err != nil {
			return err
		}
		switch s.ID {
		case http2.SettingHeaderTableSize:
			c.out.encoder.limitTable(s.Val)
		case http2.SettingMaxHeaderListSize:
			c.out.headerListMax = s.Val
		case http2.SettingInitialWindowSize:
			window = int(s.Val)
		}
		return nil
	})
	if err == nil && window != c.out.streamWindow {
		err = c.changeWindows(window)
	}
	if err != nil {
		return err
	}
	c.out.ready = appendFrameHeader(c.out.ready, 0, http2.FrameSettings, http2.FlagSettingsAck, 0)
	c.sendQueued() // after the acknowledgement, since it uses the new settings
	return nil
}
