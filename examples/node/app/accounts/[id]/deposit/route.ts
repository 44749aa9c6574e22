import { Busy } from 'leasehold'
import { deposit, NoAccount, parseId } from '../../../../accounts'

export async function POST(_: Request, { params }: { params: Promise<{ id: string }> }) {
  const id = parseId((await params).id)
  if (id === null) return Response.json({ error: 'invalid id' }, { status: 400 })
  try {
    return Response.json({ balance: await deposit(id) })
  } catch (error) {
    if (error instanceof Busy) return Response.json({ error: 'busy' }, { status: 409 })
    if (error instanceof NoAccount) return Response.json({ error: 'not found' }, { status: 404 })
    throw error
  }
}
