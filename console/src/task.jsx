// Work that takes a while: it says how far it is, and can be stopped.

import { number } from './format.js';
import { Bar } from './parts.jsx';
import { useEffect, useRef, useState } from './preact.js';

/** run(work) calls work({progress, signal}), where progress(done, total) counts keys. Closing the page stops it. */
export function useTask() {
  const [part, setPart] = useState(null);
  const control = useRef(null);
  useEffect(() => () => control.current?.abort(), []);
  const run = async work => {
    control.current = new AbortController();
    setPart([0, 0]);
    try {
      return await work({ signal: control.current.signal, progress: (done, total) => setPart([done, total]) });
    } finally {
      setPart(null);
    }
  };
  return { run, part, busy: part !== null, stop: () => control.current?.abort() };
}

export const Progress = ({ task }) =>
  task.busy && (
    <div class="progress" role="status">
      <Bar part={task.part[1] ? task.part[0] / task.part[1] : 0} />
      <span>{task.part[1] ? `${number(task.part[0])} of ${number(task.part[1])} keys` : 'Working …'}</span>
      <button type="button" onClick={task.stop}>
        Stop
      </button>
    </div>
  );
