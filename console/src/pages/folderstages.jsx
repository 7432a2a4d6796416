// A folder's own stages, on the page of its releases.

import { Ask } from '../ask.jsx';
import { kvorum, quote } from '../format.js';
import { Command, Text } from '../parts.jsx';
import { useState } from '../preact.js';
import { api } from '../server.js';
import { parseStages, stageInWords } from '../stages.js';
import { CAUTIOUS, StagePicker, useForecast } from './stagepicker.jsx';

/** @typedef {{ stages: string, tolerate?: string }} Own */

/**
 * @param {{ folder: string, own?: Own, outer?: string, exempt?: string[], editable: boolean,
 *   reload: () => void }} props
 */
export function FolderStages({ folder, own, outer, exempt, editable, reload }) {
  const [asking, setAsking] = useState(false);
  const words = own && parseStages(own.stages).map(stageInWords).join(', then ');
  return (
    <>
      <header class="title second">
        <div>
          <h2>Stages of this folder</h2>
          <p>
            {own ? (
              <Text text={`Each change goes to ${words}.${own.tolerate ? ` ${own.tolerate} may leave.` : ''}`} />
            ) : outer ? (
              <Text text={`None. The stages of ${outer} cover it.`} />
            ) : (
              'None. A change reaches all machines at once, unless its author chooses stages.'
            )}
            {exempt && <Text text={` These subfolders are exempt: ${exempt.join(', ')}`} />}
          </p>
        </div>
        <button type="button" disabled={!editable} onClick={() => setAsking(true)}>
          {own ? 'Change stages …' : 'Set stages …'}
        </button>
      </header>
      {asking && <SetStages {...{ folder, own, reload }} close={() => setAsking(false)} />}
    </>
  );
}

/** @param {{ folder: string, own?: Own, reload: () => void, close: () => void }} props */
function SetStages({ folder, own, reload, close }) {
  const [staging, setStaging] = useState({ stages: own?.stages ?? CAUTIOUS, tolerate: own?.tolerate ?? '' });
  const stages = staging.stages.trim();
  const tolerate = stages && staging.tolerate.trim();
  const forecast = useForecast(stages && folder, stages);
  const write = async () => {
    await api('releases/stages', { prefix: folder, stages: stages || 'none', tolerate }, { method: 'PUT' });
    reload();
    return stages ? 'The stages are saved.' : 'The stages are removed.';
  };
  const command = `release stages ${quote(folder)} ${quote(stages || 'none')}`;
  return (
    <Ask title={`Stages of ${folder}`} action={stages ? 'Save stages' : 'Remove stages'} {...{ write, close }} wide>
      <p>
        {stages
          ? 'The console and kvorum apply roll out each change in these stages. ' +
            'Rollbacks stay immediate, and so do other commands, such as put.'
          : 'Without stages, a change reaches all machines at once, unless its author chooses some.'}
      </p>
      <StagePicker {...{ staging, forecast }} set={change => setStaging({ ...staging, ...change })} />
      <Command command={kvorum(tolerate ? `${command} --tolerate ${quote(tolerate)}` : command)} />
    </Ask>
  );
}
