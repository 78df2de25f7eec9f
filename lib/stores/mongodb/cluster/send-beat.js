/**
 * Sends the commands of one heartbeat. This file is plain JavaScript, because the heartbeat's worker thread imports it
 * too. The types are in `send-beat.d.ts`, and `heartbeats.ts` builds the plan and interprets the reply.
 */
const MAJORITY = { w: 'majority' };

export async function sendBeat(db, plan, { node, graceMs, running, lagMs, vitals }) {
  const { now } = plan;
  const fields = {
    heartbeatAt: now,
    running,
    lagMs: Math.round(lagMs),
    vitals: vitals
      ? { text: { $literal: vitals.text }, takenAt: { $subtract: [now, vitals.ageMs] } }
      : '$$REMOVE',
  };
  const updates = [{ q: { _id: node.id, epoch: node.epoch }, u: [{ $set: fields }] }];
  const notices = [{ $match: { 'notice.nodeId': node.id } }, { $project: { notice: 1, jobId: 1 } }];
  const pipeline = [
    ...plan.pipeline,
    ...plan.noticeSources.map((coll) => ({ $unionWith: { coll, pipeline: notices } })),
  ];
  // Only the reply to the plain command names the primary's election. The driver does not retry that command either, so
  // the node learns of an outage.
  const written = await db.command({ update: plan.nodes, updates, writeConcern: MAJORITY });
  const failure = written.writeErrors?.[0] ?? written.writeConcernError;
  if (failure)
    throw Object.assign(new Error(failure.errmsg), { name: 'MongoServerError', code: failure.code });
  const rows = await db.collection(plan.buckets).aggregate(pipeline, { batchSize: 100_000 }).toArray();
  const alive = written.n > 0;
  const fetched = alive ? rows.filter(({ notice }) => notice) : [];
  if (fetched.length > 0) {
    const filter = { $or: fetched.map(({ _id, notice }) => ({ _id, 'notice.claimSeq': notice.claimSeq })) };
    // If this write fails, the next heartbeat delivers the notices again, which does no harm.
    await Promise.allSettled(
      plan.noticeSources.map((name) =>
        db.collection(name).updateMany(filter, { $unset: { notice: true } }, { maxTimeMS: plan.lockWaitMs }),
      ),
    );
  }
  return { node, graceMs, alive, election: written.electionId?.toString(), rows };
}
