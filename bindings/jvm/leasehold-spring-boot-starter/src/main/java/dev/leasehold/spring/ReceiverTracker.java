package dev.leasehold.spring;

import java.util.BitSet;
import java.util.HashMap;
import java.util.Map;
import java.util.function.Consumer;
import org.springframework.asm.Handle;
import org.springframework.asm.Label;
import org.springframework.asm.MethodVisitor;
import org.springframework.asm.Opcodes;
import org.springframework.asm.SpringAsmInfo;
import org.springframework.asm.Type;

/**
 * Finds the calls in a method's bytecode whose receiver is certainly the bean. It follows the
 * operand stack, and forgets what it cannot follow, such as a copy in a local variable.
 */
final class ReceiverTracker extends MethodVisitor implements Opcodes {
  static final int NO_VARIABLE = -1;

  private final Consumer<String> onCall;
  private final boolean isInAnonymousClass;

  /** The local variable that holds the bean. */
  private int beanVariable;

  /** The slots that hold the bean, counted from the top of the stack. */
  private BitSet stack = new BitSet();

  /** The stack at each label that a jump has led to so far. */
  private final Map<Label, BitSet> targets = new HashMap<>();

  private boolean isReachable = true;

  /**
   * Creates one for a method.
   *
   * @param beanVariable {@link #NO_VARIABLE} in an anonymous class, whose outer instance is the
   *     bean
   * @param onCall receives the name and the descriptor of each callee, after its class if it is
   *     static
   */
  ReceiverTracker(int beanVariable, Consumer<String> onCall) {
    super(SpringAsmInfo.ASM_VERSION);
    this.isInAnonymousClass = beanVariable == NO_VARIABLE;
    this.beanVariable = beanVariable;
    this.onCall = onCall;
  }

  /**
   * The variable that stands for {@code this} in a static method: its first parameter of its own
   * class. Kotlin compiles lambdas and default arguments to such methods.
   */
  static int receiverOfStatic(String owner, String descriptor) {
    int variable = 0;
    for (Type parameter : Type.getArgumentTypes(descriptor)) {
      if (parameter.equals(Type.getObjectType(owner))) {
        return variable;
      }
      variable += parameter.getSize();
    }
    return NO_VARIABLE;
  }

  @Override
  public void visitVarInsn(int opcode, int variable) {
    int size = opcode == LLOAD || opcode == DLOAD || opcode == LSTORE || opcode == DSTORE ? 2 : 1;
    if (opcode <= ALOAD) {
      replace(0, size);
      stack.set(0, opcode == ALOAD && variable == beanVariable);
    } else {
      replace(size, 0);
      if (variable == beanVariable) {
        beanVariable = NO_VARIABLE;
      }
    }
  }

  @Override
  public void visitFieldInsn(int opcode, String owner, String name, String descriptor) {
    int size = Type.getType(descriptor).getSize();
    int receiver = opcode == GETFIELD || opcode == PUTFIELD ? 1 : 0;
    if (opcode == GETFIELD || opcode == GETSTATIC) {
      replace(receiver, size);
      stack.set(0, isInAnonymousClass && name.equals("this$0"));
    } else {
      replace(receiver + size, 0);
    }
  }

  @Override
  public void visitMethodInsn(
      int opcode, String owner, String name, String descriptor, boolean isInterface) {
    int slots = argumentSlots(descriptor) + (opcode == INVOKESTATIC ? 0 : 1);
    report(opcode == INVOKESTATIC, owner, name, descriptor, slots);
    replace(slots, Type.getReturnType(descriptor).getSize());
  }

  /** A lambda or a method reference that captures the bean counts as a call. */
  @Override
  public void visitInvokeDynamicInsn(
      String name, String descriptor, Handle bootstrap, Object... arguments) {
    int slots = argumentSlots(descriptor);
    if (arguments.length > 1 && arguments[1] instanceof Handle body) {
      boolean isStatic = body.getTag() == H_INVOKESTATIC;
      report(isStatic, body.getOwner(), body.getName(), body.getDesc(), slots);
    }
    replace(slots, Type.getReturnType(descriptor).getSize());
  }

  /** Reports a call whose first arguments fill {@code slots}, if the bean is its receiver. */
  private void report(boolean isStatic, String owner, String name, String descriptor, int slots) {
    int receiver = isStatic ? receiverOfStatic(owner, descriptor) : 0;
    if (receiver != NO_VARIABLE && receiver < slots && stack.get(slots - 1 - receiver)) {
      onCall.accept((isStatic ? owner + "." : "") + name + descriptor);
    }
  }

  @Override
  public void visitInsn(int opcode) {
    if (opcode == DUP) {
      replace(0, 1);
      stack.set(0, stack.get(1));
    } else if (opcode >= DUP_X1 && opcode <= SWAP) {
      stack.clear();
    } else if ((opcode >= IRETURN && opcode <= RETURN) || opcode == ATHROW) {
      isReachable = false;
    } else {
      // None of the others replaces the bean with a result.
      int growth = growth(opcode);
      replace(Math.max(0, -growth), Math.max(0, growth));
    }
  }

  @Override
  public void visitIntInsn(int opcode, int operand) {
    replace(opcode == NEWARRAY ? 1 : 0, 1);
  }

  @Override
  public void visitLdcInsn(Object value) {
    replace(0, value instanceof Long || value instanceof Double ? 2 : 1);
  }

  @Override
  public void visitTypeInsn(int opcode, String type) {
    if (opcode != CHECKCAST) {
      replace(opcode == NEW ? 0 : 1, 1);
    }
  }

  @Override
  public void visitMultiANewArrayInsn(String descriptor, int dimensions) {
    replace(dimensions, 1);
  }

  @Override
  public void visitJumpInsn(int opcode, Label target) {
    boolean comparesTwo = opcode >= IF_ICMPEQ && opcode <= IF_ACMPNE;
    replace(comparesTwo ? 2 : opcode == GOTO ? 0 : 1, 0);
    jumpTo(target);
    isReachable = opcode != GOTO;
  }

  @Override
  public void visitTableSwitchInsn(int min, int max, Label otherwise, Label... cases) {
    visitLookupSwitchInsn(otherwise, new int[0], cases);
  }

  @Override
  public void visitLookupSwitchInsn(Label otherwise, int[] keys, Label[] cases) {
    visitJumpInsn(IFEQ, otherwise);
    for (Label it : cases) {
      jumpTo(it);
    }
    isReachable = false;
  }

  @Override
  public void visitLabel(Label label) {
    if (isReachable) {
      jumpTo(label);
    }
    stack = targets.getOrDefault(label, new BitSet());
    isReachable = true;
  }

  /** Where paths meet, a slot holds the bean only if it does on each. */
  private void jumpTo(Label target) {
    targets.computeIfAbsent(target, it -> (BitSet) stack.clone()).and(stack);
  }

  private void replace(int popped, int pushed) {
    var next = new BitSet();
    stack.stream().filter(it -> it >= popped).forEach(it -> next.set(it - popped + pushed));
    stack = next;
  }

  private static int argumentSlots(String descriptor) {
    // ASM counts a receiver too.
    return (Type.getArgumentsAndReturnSizes(descriptor) >> 2) - 1;
  }

  /** By how many slots an instruction without operands changes the stack. */
  private static int growth(int opcode) {
    if (opcode >= ACONST_NULL && opcode <= DCONST_1) {
      return opcode == LCONST_0 || opcode == LCONST_1 || opcode >= DCONST_0 ? 2 : 1;
    } else if (opcode >= IALOAD && opcode <= SALOAD) {
      return opcode == LALOAD || opcode == DALOAD ? 0 : -1;
    } else if (opcode >= IASTORE && opcode <= SASTORE) {
      return opcode == LASTORE || opcode == DASTORE ? -4 : -3;
    } else if ((opcode >= IADD && opcode <= DREM) || (opcode >= IAND && opcode <= LXOR)) {
      // Those for long and double are the odd ones.
      return opcode % 2 == 1 ? -2 : -1;
    } else if (opcode >= ISHL && opcode <= LUSHR) {
      return -1;
    }
    return switch (opcode) {
      case I2L, I2D, F2L, F2D -> 1;
      case POP, L2I, L2F, D2I, D2F, FCMPL, FCMPG, MONITORENTER, MONITOREXIT -> -1;
      case POP2 -> -2;
      case LCMP, DCMPL, DCMPG -> -3;
      default -> 0;
    };
  }
}
